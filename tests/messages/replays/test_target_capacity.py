"""A replay with no options sends only what its target can hold."""

import time
from collections import Counter

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.ledger.watch_state import load_watch
from tests.messages.replays.test_retry_routes import run_replay
from tests.messages.replays.test_undo import run_job
from tests.support.messages.dead_letters import Shop
from tests.support.messages.outcomes import Application, check_result, repeating
from tests.support.messages.scans import scan_queue
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
TO_WORK = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"}


def publish_numbers(shop, count, queue, **properties):
    channel = shop.connection.channel()
    for number in range(count):
        channel.basic_publish("", queue, b"%d" % number, pika.BasicProperties(delivery_mode=2, **properties))


def fail_numbers(shop, count, **policy):
    """Dead-letter numbers from `work`, then give that queue a policy."""
    publish_numbers(shop, count, "work", expiration="0")
    shop.wait("dead", count, 60)
    if policy:
        definition = {name.replace("_", "-"): value for name, value in policy.items()}
        shop.broker.api("PUT", f"policies/{shop.vhost}/work", {"pattern": "^work$", "definition": definition})


def wait_until_processed(processed, count):
    wait_until(lambda: processed.total() >= count, 60, "all are processed", lambda: str(processed.total()))
    assert processed == Counter(range(count))


def test_target_without_consumers_gets_everything(watched_broker, vhost, shop, api):
    fail_numbers(shop, 1500, max_length=1500)
    assert run_replay(api, watched_broker, vhost).detail == "1,500 sent."
    assert shop.count("work") == 1500


@pytest.mark.parametrize(
    ("policy", "sent", "reason"),
    [
        ({"message_ttl": 60_000}, 0, "its messages expire after 1 min"),
        ({"expires": 600_000}, 0, "RabbitMQ deletes it with its messages after 10 min"),
        ({"max_length": 7}, 7, "no room for more messages (max-length 7)"),
        ({"max_length": 7, "overflow": "reject-publish"}, 7, "no room for more messages (max-length 7)"),
    ],
)
def test_replay_pauses_until_such_a_target_has_a_consumer(watched_broker, vhost, shop, api, policy, sent, reason):
    fail_numbers(shop, 30, **policy)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "dry_run": True}
    [warning] = api.call("POST", "/replays", body).json()["full"]
    job = run_replay(api, watched_broker, vhost)
    assert job.state == "paused"
    assert f"Queue work has no consumers, and {reason}" in job.detail
    assert warning.endswith(job.detail)
    shop.wait("dead", 30 - sent)
    assert shop.count("work") == sent

    with Application(shop, prefetch=1) as application:
        api.call("POST", f"/replays/{job.pk}/resume")
        assert run_job().state == "done"
        wait_until_processed(application.processed, 30)


def test_unpaced_replay_is_refused_by_a_limit_that_was_just_set(watched_broker, vhost, shop, api):
    fail_numbers(shop, 30, max_length=7)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "max_backlog": None}
    assert "work holds at most 7 messages" in api.call("POST", "/replays", body).json()["detail"]


def test_replay_pauses_if_a_repeated_failure_would_be_dropped(watched_broker, vhost, shop, api):
    fail_numbers(shop, 5)
    shop.channel.queue_delete("work")
    shop.channel.queue_declare("work", durable=True)
    job = run_replay(api, watched_broker, vhost)
    assert (job.state, shop.count("work")) == ("paused", 0)
    assert "would drop a message that fails there again" in job.detail

    run_replay(api, watched_broker, vhost, max_backlog=None)
    assert shop.count("work") == 5


def test_repeated_request_replaces_its_paused_job(watched_broker, vhost, shop, api):
    fail_numbers(shop, 30, max_length=7)
    first = run_replay(api, watched_broker, vhost)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"}
    assert api.call("POST", "/replays", body | {"filters": {"reason": "expired"}}).status_code == 409
    overflowing = api.call("POST", "/replays", body | {"max_backlog": None})
    assert "Nothing was sent" in overflowing.json()["detail"]
    assert Job.objects.get(pk=first.pk).state == "paused"

    with Application(shop, prefetch=1) as application:
        assert run_replay(api, watched_broker, vhost).state == "done"
        wait_until_processed(application.processed, 30)
    assert Job.objects.get(pk=first.pk).state == "cancelled"


def test_disabled_protection_ignores_a_ttl_but_drops_nothing_to_make_room(watched_broker, vhost, shop, api, admin):
    fail_numbers(shop, 30, max_length=20, message_ttl=600_000)
    publish_numbers(shop, 15, "work", message_id="live")
    job = run_replay(api, watched_broker, vhost)
    assert job.counts["sent"] == 0
    admin.post(f"/replays/{job.pk}/steer", {"do": "resume", "unprotected": "on"})
    job = run_job()
    assert (job.state, job.counts["sent"]) == ("paused", 5)
    assert "send anyway" not in job.detail
    assert [properties.message_id for _, properties, _ in shop.take("work")].count("live") == 15


def test_job_that_a_user_paused_is_not_replaced(watched_broker, vhost, shop, api):
    fail_numbers(shop, 3)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"}
    job_id = api.call("POST", "/replays", body).json()["id"]
    api.call("POST", f"/replays/{job_id}/pause")
    assert api.call("POST", "/replays", body).status_code == 409


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize("policy", [{"max_length": 6}, {"max_length_bytes": 3000}, {"message_ttl": 2000}], ids=str)
def test_consumer_gets_every_message_of_a_small_target(any_broker, watched_broker, vhost, api, kind, policy):
    shop = Shop(any_broker, vhost, kind)
    fail_numbers(shop, 150, **policy)
    with shop.connection, Application(shop, prefetch=10, work_s=0.03) as application:
        assert run_replay(api, watched_broker, vhost).state == "done"
        wait_until_processed(application.processed, 150)
        assert shop.count("dead") == 0


def test_client_that_polls_counts_as_a_consumer(watched_broker, vhost, shop, api):
    fail_numbers(shop, 20, message_ttl=60_000)
    processed = Counter()
    with shop.broker.connect(vhost) as connection:
        channel = connection.channel()

        def poll():
            if body := channel.basic_get("work", auto_ack=True)[2]:
                processed[int(body)] += 1

        def is_polling_reported():
            statistics = shop.broker.api("GET", f"queues/{vhost}/work").get("message_stats", {})
            return statistics.get("get_empty_details", {}).get("rate", 0) > 0

        with repeating(poll, 0.05):
            wait_until(is_polling_reported, 30, "the statistics show the client")
            assert run_replay(api, watched_broker, vhost).state == "done"
            wait_until_processed(processed, 20)


def test_replay_pauses_if_the_consumers_outlast_the_ttl(watched_broker, vhost, shop, api):
    fail_numbers(shop, 20, message_ttl=2000)
    with shop.broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("work", lambda *_: None)
        job = run_replay(api, watched_broker, vhost)
    assert (job.state, job.counts["sent"]) == ("paused", 2)
    assert "its consumers took none in that time" in job.detail


@pytest.mark.parametrize("name", ["work.delay.1000", "later"])
def test_expiry_in_a_named_delay_queue_is_no_failure(watched_broker, vhost, shop, api, name):
    fail_numbers(shop, 12)
    shop.channel.queue_declare(name, durable=True, arguments=TO_WORK | {"x-message-ttl": 1000})
    job = run_replay(api, watched_broker, vhost, to_queue=name)
    shop.wait("work", 12)
    assert "work" not in load_watch(job.progress).failure_queues
    assert not check_result(job).has_failures


def test_named_delay_queue_that_expires_gets_nothing(watched_broker, vhost, shop, api):
    fail_numbers(shop, 3)
    shop.channel.queue_declare("delay", durable=True, arguments=TO_WORK | {"x-message-ttl": 5000, "x-expires": 60_000})
    assert run_replay(api, watched_broker, vhost, to_queue="delay").state == "paused"
    shop.wait("dead", 3)


def test_moved_messages_that_return_to_their_work_queue_are_no_failures(watched_broker, vhost, shop, api):
    shop.channel.queue_declare("work.wait", durable=True, arguments=TO_WORK | {"x-message-ttl": 500})
    publish_numbers(shop, 12, "work")
    shop.wait("work", 12)
    job = run_replay(api, watched_broker, vhost, queue="work", to_queue="work.wait")
    shop.wait("work", 12)
    assert not check_result(job).has_failures
    assert not shop.channel.basic_get("work")[0].redelivered
    scan_queue(watched_broker, vhost, "work")
    assert "came_back" not in Job.objects.get(pk=job.pk).counts


@pytest.mark.parametrize("source", ["work", "dead"])
def test_source_queue_is_not_read_after_a_move(watched_broker, vhost, shop, api, source):
    shop.channel.queue_declare("holding", durable=True)
    if source == "dead":
        fail_numbers(shop, 20)
    else:
        publish_numbers(shop, 20, "work")
        shop.wait("work", 20)
    with Application(shop, queue="holding") as application:
        job = run_replay(api, watched_broker, vhost, queue=source, to_queue="holding")
        wait_until_processed(application.processed, 20)
        publish_numbers(shop, 30, source)
        shop.wait(source, 30)
        # Warren waits for the statistics before it reads a queue.
        end = time.monotonic() + 20
        while time.monotonic() < end:
            check_result(job)
            time.sleep(0.5)
    assert [method.redelivered for method, _, _ in shop.take(source)] == [False] * 30
