"""What can go wrong in a replay although RabbitMQ confirms every message."""

import pika
import pytest

from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger import ledger
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.polling.definitions.dead_letter_overrides import set_override
from dashboard.messages.queries.group_list import build_group_rows
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.messages.replays.test_selections import url
from tests.messages.replays.test_undo import run_job
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.scans import scan_queue
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

TRACE = (
    "org.springframework.amqp.rabbit.support.ListenerExecutionFailedException: "
    "Listener method 'void shop.Subscribers.{}(java.lang.String)' threw exception\n"
    "Caused by: java.lang.IllegalStateException: Timed out\n"
)
OWN_QUEUE = Target("own_queue", keep_routing_key=True)


def add_subscriber(shop):
    """With a second subscriber, a replay to `work` needs Warren's exchange."""
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")


def wait_for_consumer(shop):
    def is_listed():
        consumers = shop.broker.api("GET", f"queues/{shop.vhost}/work").get("consumer_details", [])
        return any(one["channel_details"] or one["consumer_tag"].isdigit() for one in consumers)

    wait_until(is_listed, 30, "the consumer is listed")


def test_listeners_have_their_own_groups_and_queues(watched_broker, vhost, shop, admin):
    add_subscriber(shop)
    shop.channel.queue_declare("error", durable=True)
    for listener in ("index", "index", "sync"):
        headers = {
            "x-exception-stacktrace": TRACE.format(listener),
            "x-exception-message": "Timed out",
            "x-original-exchange": "orders",
            "x-original-routingKey": "order.created",
        }
        shop.channel.basic_publish("", "error", listener.encode(), pika.BasicProperties(headers=headers))
    scan = scan_queue(watched_broker, vhost, "error")
    index, sync = (f"{url(scan, 'replay')}&group={row.key}" for row in build_group_rows(scan))
    assert "of several subscribers" in Dialog(admin, url(scan, "replay")).submit(to="queue", to_queue="work").text
    Dialog(admin, index).submit(to="queue", to_queue="work", first="1").submit(do="start")
    run_job()
    assert [Dialog(admin, one).fields["to_queue"] for one in (index, sync)] == ["work", ""]
    assert "Another listener’s" in Dialog(admin, sync).submit(to="queue", to_queue="work").text
    assert shop.bodies("work") == [b"index"]


@pytest.mark.parametrize(("queue", "is_marked"), [("hold", True), ("orders.dlq", False)])
def test_users_mark_decides_whether_a_move_keeps_the_failure(watched_broker, vhost, shop, queue, is_marked):
    shop.channel.queue_declare(queue, durable=True)
    set_override(watched_broker, vhost, queue, is_marked)
    headers = {"x-exception-message": "Timed out", "x-original-exchange": "orders", "x-original-routingKey": "order.a"}
    shop.channel.basic_publish("", "dead", b"a", pika.BasicProperties(headers=headers))
    shop.wait("dead", 1)
    replay(watched_broker, vhost, target=Target("queue", queue=queue))
    [(_, properties, _)] = shop.take(queue)
    assert ("x-exception-message" in properties.headers) == is_marked


def test_a_new_dead_letter_queue_only_warns(watched_broker, vhost, shop, api):
    shop.dead_letter([b"a"] * 6)
    shop.channel.queue_delete("work")
    shop.channel.queue_declare("work.dlq", durable=True)
    for queue, dead in (("work", "work.dlq"), ("other", "dead")):
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
        shop.channel.queue_declare(queue, durable=True, arguments=arguments)
    shop.channel.queue_bind("work", "orders", "order.*")
    job = replay(watched_broker, vhost, target=OWN_QUEUE)
    assert shop.bodies("work") == [b"a"] * 6
    assert "now lead elsewhere" in api.call("GET", f"/replays/{job.pk}").json()["outcome_summary"]


@pytest.mark.parametrize(("successor", "copies"), [("work.v2", 0), ("audit", 1)])
def test_only_a_queues_next_version_counts_as_that_queue(watched_broker, vhost, shop, successor, copies):
    shop.dead_letter([b"a"])
    shop.channel.queue_delete("work")
    shop.channel.queue_declare(successor, durable=True)
    shop.channel.queue_bind(successor, "orders", "order.*")
    replay(watched_broker, vhost)
    assert shop.bodies(successor) == [b"a"]
    assert get_safety_copies().count() == copies


def test_an_archive_outlives_its_vhost(any_broker, watched_broker, vhost, shop, admin, api):
    gone = Shop(any_broker, any_broker.make_vhost())
    gone.dead_letter([b"a"])
    gone.close()
    api.call("POST", f"/brokers/{watched_broker.pk}/queues/{gone.vhost}/dead/messages/take", {"count": 1})
    any_broker.delete_vhost(gone.vhost)
    dialog = open_replay_dialog(admin, watched_broker, gone.vhost, archived="1")
    dialog.submit(to="queue", to_queue="work", to_vhost=vhost).submit(do="start")
    assert run_job().state == "done"
    assert [(method.routing_key, body) for method, _, body in shop.take("work")] == [("order.created", b"a")]


def test_a_move_to_a_queue_without_consumers_needs_no_options(watched_broker, vhost, shop, admin):
    shop.channel.queue_declare("parking", durable=True)
    channel = shop.connection.channel()
    for number in range(3000):
        channel.basic_publish("", "dead", b"%d" % number, pika.BasicProperties(delivery_mode=2))
    shop.wait("dead", 3000)
    scan_queue(watched_broker, vhost)
    open_replay_dialog(admin, watched_broker, vhost).submit(to="queue", to_queue="parking").submit(do="start")
    assert run_job().detail == "3,000 sent."
    assert shop.count("parking") == 3000


@pytest.mark.timeout(300)
def test_federation_and_the_exchange_limit_are_named(tmp_path, request):
    local_cluster = LocalCluster(tmp_path / "node", "4.3")
    request.addfinalizer(local_cluster.stop)
    node = local_cluster.start(1, config="cluster_exchange_limit = 40\n", plugins=["rabbitmq_federation"])
    broker = register_test_broker(node)
    shop = Shop(node, node.make_vhost())
    downstream = Shop(node, node.make_vhost())
    add_subscriber(shop)
    shop.dead_letter([b"a", b"b"])
    replay(broker, shop.vhost, target=OWN_QUEUE, first=1)
    upstream = {"value": {"uri": f"amqp:///{shop.vhost}"}}
    node.api("PUT", f"parameters/federation-upstream/{downstream.vhost}/up", upstream)
    policy = {"pattern": "^warren", "apply-to": "exchanges", "definition": {"federation-upstream-set": "all"}}
    node.api("PUT", f"policies/{downstream.vhost}/all", policy)
    add_subscriber(downstream)
    downstream.dead_letter([b"c"])

    def preview(vhost):
        return dry_run_replay(broker, ReplaySpec(vhost, "dead", target=OWN_QUEUE))

    assert "federates Warren’s exchange" in str(preview(downstream.vhost).warnings)
    replay(broker, downstream.vhost, target=OWN_QUEUE)
    wait_until(lambda: "A downstream federates" in str(preview(shop.vhost).stay), 30, "the link is running")

    node.delete_vhost(downstream.vhost)
    shop.channel.exchange_delete("warren.replay.work")
    for number in range(40):
        node.api("PUT", f"exchanges/{shop.vhost}/filler-{number}", {"type": "direct"}, expect=(201, 400))
    job = replay(broker, shop.vhost, target=OWN_QUEUE)
    assert "cluster_exchange_limit" in job.detail + next(ledger.iter_logged_messages(job.pk)).entry.note
    assert shop.count("dead") == 1
