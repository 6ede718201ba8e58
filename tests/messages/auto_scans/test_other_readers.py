"""Collecting yields to real clients. What those clients can still get from RabbitMQ is the evidence."""

import pika
import pytest

from brokers.detection.detectors.stopped_collecting import DETECTOR
from brokers.messages.follow.collecting import checks, clients, monitor
from brokers.messages.follow.collecting.monitor import check_collected_queues
from brokers.messages.follow.collecting.session import Session
from brokers.messages.followed.models import AutoScanSchedule, CollectedQueue
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchiveSettings
from brokers.messages.reading.peek import peeking
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.auto_scans.site import Site
from tests.messages.auto_scans.test_collecting import QUEUE, get_reason, read_archive, wait_for_depth
from tests.messages.auto_scans.test_follow_dialog import open_dialog
from tests.support.builders import make_user
from tests.support.messages.collecting import collect_now, confirm_collecting
from tests.support.messages.dead_letters import replay
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.slow


def start(site, kind="quorum", **arguments):
    site.declare(QUEUE, 0, kind, **arguments)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    collect_now(site.broker)


def publish(site, count):
    ready = site.count(QUEUE)[0]
    site.publish(QUEUE, count)
    wait_for_depth(site, ready + count)


def offer(site, count):
    """Publish messages, let Warren collect, and return how many are left."""
    publish(site, count)
    collect_now(site.broker)
    return site.count(QUEUE)[0]


def fetch_queue(site, queue=QUEUE):
    return site.server.api("GET", f"queues/{site.vhost}/{queue}")


def wait_for_statistics(site):
    """Wait for a marker. RabbitMQ sometimes loses the last counts of a closed channel, so totals aren't reliable."""
    marker = site.channel.queue_declare("", exclusive=True).method.queue
    site.channel.basic_get(marker)
    wait_until(lambda: fetch_queue(site, marker).get("message_stats"), 30, "the statistics are current")


def check_later(site, clock, seconds=100):
    wait_for_statistics(site)
    clock.advance(seconds)
    for _ in range(2):
        check_collected_queues(site.broker.pk)


def wait_for_collectors(site, count):
    def count_collectors():
        listed = site.server.api("GET", f"vhosts/{site.vhost}/connections")
        return sum(one.get("user_provided_name") == "Warren: collecting" for one in listed)

    wait_until(lambda: count_collectors() == count, 30, f"RabbitMQ lists {count} collecting connections")


def run_get_job(site, *, auto_ack=False):
    count = 0
    while method := site.channel.basic_get(QUEUE, auto_ack)[0]:
        count += 1
        if not auto_ack:
            site.channel.basic_ack(method.delivery_tag)
    return count


def get_and_requeue(site):
    body = {"count": 10, "ackmode": "ack_requeue_true", "encoding": "auto"}
    return len(site.server.api("POST", f"queues/{site.vhost}/{QUEUE}/get", body))


def add_shovel(site, name, target):
    value = {
        "src-uri": f"amqp:///{site.vhost}",
        "src-queue": QUEUE,
        "dest-uri": target.replace("http", "amqp"),
        "dest-queue": "central",
    }
    site.server.api("PUT", f"parameters/shovel/{site.vhost}/{name}", {"value": value})


@pytest.mark.parametrize("auto_ack", [False, True])
def test_a_get_job_keeps_its_messages_until_a_confirmation(broker, site, clock, auto_ack):
    site.declare(QUEUE, 20, "quorum")
    assert run_get_job(site, auto_ack=auto_ack) == 20
    wait_for_statistics(site)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    offer(site, 50)
    assert run_get_job(site, auto_ack=auto_ack) == 50

    # RabbitMQ counts the job's last run only after this confirmation.
    confirm_collecting(site.broker, site.vhost, QUEUE, accepts=True)
    check_later(site, clock, 20)
    assert offer(site, 5) == 0
    check_later(site, clock)

    publish(site, 1)
    assert run_get_job(site, auto_ack=auto_ack) == 1
    wait_for_statistics(site)
    assert offer(site, 5) == 5


def test_reads_from_before_an_upgrade_do_not_stop_collecting(site):
    start(site)
    publish(site, 1)
    assert run_get_job(site, auto_ack=True) == 1
    wait_for_statistics(site)
    CollectedQueue.objects.update(checked_ms=0, read_counters=None)
    assert offer(site, 5) == 0


def test_an_hourly_job_that_always_finds_the_queue_empty_gets_its_turn(broker, site, clock):
    start(site)
    for _ in range(3):
        assert offer(site, 2) == 0
        assert run_get_job(site) == 0
        check_later(site, clock, 3600)
    clock.advance(3500)
    offer(site, 50)
    assert run_get_job(site) == 50
    wait_for_statistics(site)
    clock.advance(86_400)
    assert offer(site, 1) == 1


def test_a_shovel_whose_target_is_down_keeps_its_messages(broker, site, refusing_url):
    broker.skip_without("rabbitmq_shovel_management")
    start(site)
    add_shovel(site, "to-central", refusing_url)
    assert offer(site, 50) == 50

    admin = make_user("maya", Role.ADMINISTRATOR)
    dialog = open_dialog(site, admin, QUEUE)
    assert "The shovel to-central is configured to read the queue." in dialog.text
    assert "To continue anyway" in dialog.press("Start moving messages").text
    assert offer(site, 1) == 51
    dialog.press(
        "Start moving messages",
        accepted_queues=dialog.fields("Start moving messages")["collect_queues"],
    )
    assert offer(site, 1) == 0
    assert "Accepted another reader" in AuditEntry.objects.filter(action="collecting.start").latest("pk").detail
    add_shovel(site, "another", refusing_url)
    assert offer(site, 1) == 1


def test_a_listener_keeps_its_messages_during_a_deploy(broker, site):
    start(site, **{"x-message-ttl": 3_600_000, "x-max-length": 1000})
    with site.connection.channel() as listener:
        listener.basic_consume(QUEUE, lambda *_: None)
        wait_until(lambda: fetch_queue(site).get("consumer_details"), 30, "RabbitMQ lists the consumer")
        check_collected_queues(site.broker.pk)
    wait_until(lambda: not fetch_queue(site)["consumer_details"], 30, "the consumer is gone")
    assert offer(site, 30) == 30
    # Release 1.2 clears the reason after each of its turns.
    CollectedQueue.objects.update(reason="", remedy="")
    check_collected_queues(site.broker.pk)
    [problem] = run_detector(DETECTOR, site.broker).findings
    assert "a message TTL of 1 h and a max-length of 1,000" in problem.detail
    assert ("administrator confirms" in problem.advice, problem.delay_ms) == (True, 0)
    # A provisioning script repeats its request.
    confirm_collecting(site.broker, site.vhost, QUEUE)
    assert offer(site, 1) == 31
    confirm_collecting(site.broker, site.vhost, QUEUE, accepts=True)
    assert offer(site, 1) == 0


def test_a_listener_that_left_between_two_checks_is_found_by_its_ack(broker, site, clock):
    start(site)
    assert offer(site, 100) == 0
    check_later(site, clock)
    publish(site, 1)
    with site.connection.channel() as listener:
        listener.basic_ack(next(listener.consume(QUEUE))[0].delivery_tag)
        listener.cancel()
        wait_for_statistics(site)
    assert offer(site, 30) == 30


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_own_reads_requeues_and_reset_counters_do_not_stop_collecting(broker, site, kind):
    site.declare("orders")
    start(site, kind)
    assert [get_and_requeue(site) for _ in range(3)] == [0, 0, 0]
    publish(site, 5)
    assert get_and_requeue(site) == 5
    wait_for_depth(site, 5)
    with site.connection.channel() as tool:
        tool.basic_get(QUEUE)
        wait_for_statistics(site)
        check_collected_queues(site.broker.pk)
    wait_for_depth(site, 5)
    assert peeking.peek_queue(site.broker, site.vhost, QUEUE, 5).count == 5
    wait_for_depth(site, 5)
    assert offer(site, 1) == 0
    wait_for_statistics(site)
    check_collected_queues(site.broker.pk)

    site.channel.queue_delete(QUEUE)
    check_collected_queues(site.broker.pk)
    site.published.clear()
    site.declare(QUEUE, 0, kind)
    assert offer(site, 2) == 0
    publish(site, 20)
    assert replay(site.broker, site.vhost, QUEUE, target=Target("queue", "orders")).counts["sent"] == 20
    wait_for_statistics(site)
    assert (offer(site, 1), get_reason()) == (0, "")


@pytest.mark.parametrize(("owner", "left"), [("staging", (1, 2)), ("crashed process", (1, 0)), ("other team", (0, 0))])
def test_only_another_database_that_collects_the_queue_needs_a_confirmation(broker, site, owner, left):
    start(site)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(clients, "_PROCESS_ID", "other")
        other = Session(site.broker)
    CollectedQueue.objects.update(queue="billing.dlq" if owner == "other team" else QUEUE)
    with other.connect(site.vhost):
        CollectedQueue.objects.update(queue=QUEUE)
        if owner != "crashed process":
            AutoScanSchedule.objects.update(connection_ids=None)
        wait_for_collectors(site, 1)
        while_connected = offer(site, 1)
    wait_for_collectors(site, 0)
    assert (while_connected, offer(site, 1)) == left


def test_own_acks_that_are_counted_after_a_clock_jump_do_not_stop_collecting(site, clock):
    start(site)
    wait_for_statistics(site)
    assert offer(site, 5) == 0
    clock.advance(7200)
    check_collected_queues(site.broker.pk)
    wait_for_statistics(site)
    assert offer(site, 5) == 0


@pytest.mark.parametrize("statistics", [True, False])
def test_the_recommended_users_collect_and_find_a_shovel(transactional_db, tmp_path, refusing_url, statistics):
    config = {} if statistics else {"management_agent.disable_metrics_collector": "true"}
    with run_production_broker(tmp_path / "rabbitmq", config=config) as server:
        site = Site(server, server.make_vhost())
        site.broker.amqp_urls = f"amqp://127.0.0.1:{pika.URLParameters(server.amqp).port}"
        site.broker.save()
        start(site, "classic")
        assert offer(site, 3) == 0
        dialog = open_dialog(site, make_user("maya", Role.ADMINISTRATOR), QUEUE)
        assert ("can miss other readers" in dialog.text) != statistics
        with site.connection.channel() as listener:
            listener.basic_consume(QUEUE, lambda *_: None)
            wait_until(lambda: not statistics or fetch_queue(site).get("consumer_details"), 30, "it is listed")
            for _ in range(2):
                collect_now(site.broker)
        assert offer(site, 3) == 3
        confirm_collecting(site.broker, site.vhost, QUEUE, accepts=True)
        assert offer(site, 3) == 0
        add_shovel(site, "to-central", refusing_url)
        assert offer(site, 3) == 3
        site.connection.close()


def test_a_broker_without_the_shovel_plugin_is_collected(transactional_db, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.support.rabbitmq.production_profile._PLUGINS", ())
    config = {"runtime_parameters.limits.shovel": None}
    with run_production_broker(tmp_path / "rabbitmq", config=config) as server:
        assert "shovel" not in str(server.api("GET", "extensions"))
        site = Site(server, server.make_vhost())
        start(site, "classic")
        assert offer(site, 3) == 0
        site.connection.close()


def test_a_full_archive_names_its_largest_queue_to_those_who_may_see_it(site):
    site.declare("noisy.dlq", 50)
    site.declare(QUEUE, 1)
    confirm_collecting(site.broker, site.vhost, "noisy.dlq", QUEUE)
    collect_now(site.broker)
    ArchiveSettings.objects.update_or_create(pk=1, defaults={"archive_limit_bytes": 5_000})
    assert (offer(site, 2), len(read_archive())) == (2, 1)
    assert "The queue noisy.dlq" in get_reason()
    assert "noisy" not in checks.find_obstacle_in_archive(site.broker, "another vhost").reason
    settings = Page.open(signed_in(make_user("maya", Role.ADMINISTRATOR)), "/settings/messages")
    assert "New messages stay in RabbitMQ. The queue noisy.dlq" in settings.text


def test_many_queues_take_turns_to_be_checked(site, monkeypatch):
    monkeypatch.setattr(monitor, "MAX_QUEUES", 2)
    for name in "abcd":
        site.declare(f"{name}.dlq")
    confirm_collecting(site.broker, site.vhost, *site.published)
    CollectedQueue.objects.update(checked_ms=0)
    for unchecked in 2, 0:
        check_collected_queues(site.broker.pk)
        assert CollectedQueue.objects.filter(checked_ms=0).count() == unchecked
