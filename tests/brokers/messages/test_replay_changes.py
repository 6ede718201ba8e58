"""Tests that a preview shows what the consumer then receives."""

import pika
import pytest

from brokers.messages.content.reading import ContentReader
from brokers.messages.content.settings import ContentSettings, Rules
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.jobs.preview import scan_sample
from brokers.messages.jobs.preview.dry_run import dry_run_replay, forecast_replay_from_scan
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.sending.preparing.changes import ChangeCounter
from brokers.messages.sending.preparing.header_edits import is_likely_retry_counter, shows_a_retry
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.scans import scan_queue


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_previews_match_the_delivered_message(broker, vhost, monkeypatch):
    monkeypatch.setattr(scan_sample, "SAMPLE_SIZE", 3)
    shop = Shop(broker, vhost)
    # The original key would reach this queue too.
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    registered = register_test_broker(broker)
    headers = {
        "rbs2-source-queue": "work",
        "laravel": {"attempts": 3},
        "x-retries": "5",
        "requeueCount": 2,
        "tenant": 7,
    }
    shop.dead_letter([b"{}"] * 10, lambda _: pika.BasicProperties(headers=headers, user_id=broker.username))
    options = {
        "target": Target("own_queue"),
        "header_edits": {"laravel.attempts": "reset", "x-retries": "reset", "tenant": "remove"},
    }
    spec = ReplaySpec(vhost, "dead", **options)
    scan = scan_queue(registered, vhost, "dead")
    selected = scan_sample.ScanSelectionSummary(scan, select_messages(scan, Selection()))

    report = dry_run_replay(registered, spec)
    assert forecast_replay_from_scan(selected, spec, registered, registered).changes == report.changes
    replay(registered, vhost, **options)

    method, properties, _ = shop.take("work")[0]
    added = {change.name for change in report.changes if change.action == "added"}
    changed = {change.name or change.part: (change.before, change.after) for change in report.changes}
    assert properties.headers.keys() == (headers.keys() - set(report.left_off)) | added
    assert {"rbs2-source-queue", "tenant", "x-death"} <= set(report.left_off)
    assert changed["routing_key"] == ("order.created", method.routing_key)
    assert (changed["laravel.attempts"], properties.headers["laravel"]) == (("3", "0"), {"attempts": 0})
    assert (changed["x-retries"], properties.headers["x-retries"]) == (("5", "0"), "0")
    assert ("user_id" in changed) == (properties.user_id is None)
    assert [(one.name, one.count) for one in report.kept_headers if one.is_retry_counter] == [("requeueCount", 10)]
    shop.close()


def test_removing_a_masked_header_does_not_reveal_its_value():
    stored = encode_properties(Properties(headers=((b"tenant", Field("S", b"acme-secret")), (b"n", Field("I", 3)))))
    sent = encode_properties(Properties(headers=((b"key", Field("S", b"paid.acme-secret")), (b"n", Field("I", 0)))))
    counter = ChangeCounter(ContentReader(ContentSettings(rules=Rules([("field", "tenant")]))))
    counter.add(RawMessage(b"", b"", stored, b"{}"), RawMessage(b"", b"", sent, b"{}"))
    assert {change.name: change.after for change in counter.changes} == {"tenant": "", "n": "0", "key": "paid.••••••"}


def test_retry_counters_are_told_from_settings():
    counters = ["x-retry-count", "x-retries", "requeueCount", "laravel.attempts", "retry-count", "tries"]
    others = ["x-max-retries", "retry-delay", "last_attempt_at", "retries-left", "countries", "tenant"]
    assert [name for name in counters + others if is_likely_retry_counter(name, Field("I", 3))] == counters
    assert not is_likely_retry_counter("x-retries", Field("I", 0))


def test_first_attempt_is_no_retry():
    assert not shows_a_retry("attempt", Field("I", 1))
    assert not shows_a_retry("x-tries", Field("S", b"1"))
    assert not shows_a_retry("max-attempts", Field("I", 5))
    assert shows_a_retry("attempt", Field("I", 2))
    assert shows_a_retry("x-retries", Field("I", 1))
    assert shows_a_retry("x-retry-attempt", Field("I", 1))
