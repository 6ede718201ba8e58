"""Every message that a publisher saw confirmed during a deploy is in a queue, or is a safety copy."""

from __future__ import annotations

import pytest

from brokers.messages.archive.safety_copies import get_safety_copies
from tests.messages.tap.support import (
    drain,
    list_tap_bindings,
    publish_numbers,
    read_safety_copies,
    wait_for_publishes,
    watch,
)
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("change", ["unbind", "unbind with an alternate exchange", "restart a consumer"])
def test_watching_live_during_a_deploy_loses_no_confirmed_message(broker, here, vhost, amqp, change):
    is_restart = change == "restart a consumer"
    channel = amqp.channel()
    channel.queue_declare("spare", durable=True)
    channel.queue_bind("spare", "amq.fanout")
    arguments = {"alternate-exchange": "amq.fanout"} if "alternate" in change else {}
    channel.exchange_declare("orders", "topic", arguments=arguments)
    delivered = set()
    confirmed = set()

    def start_application():
        channel.queue_declare("work", durable=True, auto_delete=is_restart, arguments={"x-queue-type": "classic"})
        channel.queue_bind("work", "orders", "order.*")

    start_application()
    with watch(here, vhost, "orders", "exchange") as session:
        for deploy in range(3):
            wait_until(lambda: list_tap_bindings(broker, vhost), 20, "the tap is bound", lambda: session.end_reason)
            if is_restart:
                # Publishing starts afterward, because RabbitMQ deletes the queue's own messages even without a tap.
                channel.basic_cancel(channel.basic_consume("work", print))
                wait_until(lambda: not broker.api("GET", f"queues/{vhost}/work", expect=(404,)), 20, "work is gone")
            with publish_numbers(broker, vhost, deploy * 10**6) as outcomes:
                wait_for_publishes(outcomes)
                channel.queue_unbind("work", "orders", "order.*")
                wait_until(lambda: not list_tap_bindings(broker, vhost), 20, "the tap unbinds")
                start_application()
                wait_for_publishes(outcomes)
            confirmed |= {body for body, outcome in outcomes.items() if outcome == "confirmed"}
            delivered.update(drain(channel, "work"), drain(channel, "spare"))
    kept = read_safety_copies()
    print(f"{change}: {len(confirmed)} confirmed, {len(confirmed - delivered)} only tapped, {len(kept)} kept")
    assert len(confirmed - delivered - set(kept)) == 0
    assert len(kept) == len(set(kept))
    assert {row.queue for row in get_safety_copies()} <= {"work"}


def test_tap_stops_once_it_can_keep_no_more(broker, here, vhost, channel, monkeypatch):
    monkeypatch.setattr("dashboard.messages.actions.tap_copies.MAX_KEPT_BYTES", 0)
    with watch(here, vhost) as session, publish_numbers(broker, vhost) as outcomes:
        wait_for_publishes(outcomes)
        channel.queue_unbind("work", "orders", "order.*")
        assert session.ended.wait(scale_timeout(20))
    assert "can’t archive more" in session.end_reason
    assert session.copies.counts.not_kept >= list(outcomes.values()).count("confirmed") - len(drain(channel, "work"))
