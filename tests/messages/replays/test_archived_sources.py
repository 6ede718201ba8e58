"""A replay from the archive tells a work queue's backlog from failures that are stored in a queue."""

import pika
import pytest
from django.core.management import call_command

from brokers.registry.stored_details import load_queue_details
from dashboard.accounts.tokens import create_token
from tests.integrations.mcp.test_acting_tools import extract_confirmation_code
from tests.integrations.mcp.test_read_tools import Assistant
from tests.messages.auto_scans.site import poll_now
from tests.messages.collected.support import mark_collected
from tests.messages.replays.test_retry_routes import get_first_note, run_replay
from tests.messages.replays.test_target_capacity import TO_DEAD, TO_WORK
from tests.messages.replays.test_undo import run_job
from tests.support.messages.outcomes import check_result
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SPRING_FAILURE = {
    "x-original-exchange": "orders",
    "x-original-routingKey": "order.created",
    "x-exception-message": "boom",
}
INHERITED = {"x-death": [{"queue": "up", "reason": "rejected", "count": 1, "exchange": "", "routing-keys": ["up"]}]}


def archive(api, broker, shop, queue, count):
    shop.wait(queue, count)
    api.call("POST", f"/brokers/{broker.pk}/queues/{shop.vhost}/{queue}/messages/take", {"count": count})
    shop.wait(queue, 0)


def let_a_poll_see_a_consumer(broker, shop, queue):
    def is_seen():
        poll_now(broker.pk)
        return any(detail.last_clients for detail in load_queue_details(broker.pk, shop.vhost, [queue]))

    with shop.broker.connect(shop.vhost) as connection:
        connection.channel().basic_consume(queue, lambda *_: None)
        wait_until(is_seen, 30, "a poll sees the consumer")


def test_messages_archived_from_a_work_queue_return_there(watched_broker, vhost, shop, api):
    """One is new, one has been retried, and one has inherited another queue's failure."""
    channel = shop.channel
    channel.queue_declare("work.retry", durable=True, arguments=TO_WORK | {"x-message-ttl": 0})
    channel.queue_declare("up", durable=True, arguments=TO_DEAD)
    let_a_poll_see_a_consumer(watched_broker, shop, "work")
    channel.basic_publish("orders", "order.created", b"new")
    channel.basic_publish("orders", "order.paid", b"inherited", pika.BasicProperties(headers=INHERITED))
    channel.basic_publish("", "work.retry", b"retried")
    archive(api, watched_broker, shop, "work", 3)
    run_replay(api, watched_broker, vhost, queue="work", inbox=True)
    keys = {body: method.routing_key for method, _, body in shop.take("work")}
    assert keys == {b"new": "order.created", b"inherited": "order.paid", b"retried": "work"}


def test_failure_that_may_be_inherited_is_held_if_no_consumer_was_seen(watched_broker, vhost, shop, api):
    shop.channel.queue_declare("up", durable=True, arguments=TO_DEAD)
    shop.channel.basic_publish("", "work", b"inherited", pika.BasicProperties(headers=INHERITED))
    archive(api, watched_broker, shop, "work", 1)
    assert "may be inherited" in get_first_note(run_replay(api, watched_broker, vhost, queue="work", inbox=True))
    assert (shop.count("up"), shop.count("work")) == (0, 0)


def test_error_queue_with_a_dead_letter_exchange_is_no_work_queue(watched_broker, vhost, shop, api):
    shop.channel.queue_declare("kept", durable=True, arguments=TO_DEAD)
    shop.channel.basic_publish("", "kept", b"a", pika.BasicProperties(headers=SPRING_FAILURE))
    archive(api, watched_broker, shop, "kept", 1)
    first = run_replay(api, watched_broker, vhost, queue="kept", inbox=True)
    run_replay(api, watched_broker, vhost, queue="kept", undo_of=first.pk)
    assert (shop.count("work"), shop.count("kept")) == (2, 0)


def test_failure_in_an_error_queue_that_had_a_consumer_is_held(watched_broker, vhost, shop, api):
    shop.channel.queue_declare("kept", durable=True)
    let_a_poll_see_a_consumer(watched_broker, shop, "kept")
    shop.channel.basic_publish("", "kept", b"a", pika.BasicProperties(headers=SPRING_FAILURE))
    archive(api, watched_broker, shop, "kept", 1)
    assert run_replay(api, watched_broker, vhost, queue="kept", inbox=True).counts["held"] == 1
    assert (shop.count("work"), shop.count("kept")) == (0, 0)


def test_message_archived_from_a_delay_queue_goes_to_the_queue_that_rejected_it(watched_broker, vhost, shop, api):
    channel = shop.channel
    to_retry = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs.retry"}
    to_jobs = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs", "x-message-ttl": 3_600_000}
    channel.queue_declare("jobs", durable=True, arguments=to_retry)
    channel.queue_declare("jobs.retry", durable=True, arguments=to_jobs)
    channel.basic_publish("", "jobs", b"a")
    shop.wait("jobs", 1)
    channel.basic_reject(channel.basic_get("jobs")[0].delivery_tag, requeue=False)
    archive(api, watched_broker, shop, "jobs.retry", 1)
    assert run_replay(api, watched_broker, vhost, queue="jobs.retry", inbox=True).state == "done"
    assert (shop.count("jobs"), shop.count("jobs.retry")) == (1, 0)


def test_archiving_a_target_queue_is_no_success_of_its_replay(watched_broker, vhost, shop, api):
    shop.dead_letter([b"a", b"b"])
    job = run_replay(api, watched_broker, vhost)
    archive(api, watched_broker, shop, "work", 2)
    wait_until(lambda: check_result(job).outcome not in {"waiting", "processing"}, 60, "the replay has an outcome")
    result = check_result(job)
    assert result.outcome == "unknown"
    assert "removed messages from the target queue" in result.detail


def test_assistant_finds_archived_messages_and_learns_the_outcome(watched_broker, vhost, shop, api):
    shop.dead_letter([b"a", b"b"])
    archive(api, watched_broker, shop, "dead", 2)
    assistant = Assistant(create_token(api.user, "assistant", assistants_act=True)[0])
    source = {"broker": watched_broker.name, "vhost": vhost, "queue": "dead"}
    preview = assistant.ask("replay_messages", **source)
    assert "2 messages in Warren's archive" in preview
    assert "confirm=" not in preview
    code = extract_confirmation_code(assistant.ask("replay_messages", **source, from_archive=True))
    assistant.ask("replay_messages", **source, from_archive=True, confirm=code)
    run_job()
    assert "waiting. 2 sent, still waiting in the queue" in assistant.ask("replays")


@pytest.mark.usefixtures("worker")
def test_command_fails_until_it_has_replayed_a_queue_that_is_partly_collected(watched_broker, vhost, shop, api, capsys):
    shop.dead_letter([b"collected"])
    archive(api, watched_broker, shop, "dead", 1)
    mark_collected(watched_broker, vhost, "dead", reason="The archive is full.")
    shop.dead_letter([b"newer"])
    with pytest.raises(SystemExit, match="1"):
        call_command("replay", watched_broker.name, vhost, "dead")
    assert "newer messages stay in RabbitMQ" in capsys.readouterr().err
    call_command("replay", watched_broker.name, vhost, "dead")
    assert [body for _, _, body in shop.take("work")] == [b"collected", b"newer"]
