"""The usage of temporary queues is stored by family, and suggestions cover each queue."""

from __future__ import annotations

import pytest

from brokers.clock import now_ms
from brokers.registry.details import QueueDetail
from brokers.series.metrics import Kind
from brokers.suggestions.observed import build_observed_operation
from brokers.usage import store
from brokers.usage.channels import ChannelTracker
from brokers.usage.evidence import read_user_activity
from brokers.usage.interpreter import EventInterpreter
from brokers.usage.models import UsageState
from brokers.usage.owners import load_queue_owners
from dashboard.access.queries.usage import _summarize_usage_by_permission
from tests.access.reviews.test_suggestions import access, consumer, evidence, suggest, with_queues
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.django_db


def handle(broker, routing_key, **fields):
    UsageState.objects.get_or_create(broker=broker)
    interpreter = EventInterpreter(ChannelTracker(b""))
    interpreter.handle_event(routing_key, {"vhost": "shop", "user_who_performed_action": "app", **fields}, now_ms())
    store.save_batch(broker.pk, interpreter.batch)


@pytest.mark.parametrize(
    "names",
    [
        ("cache.web-7d9f8c6b5d-xkqzp", "cache.web-5c6b7d8f9-m2tlw", "cache.web-bcdfghjkl-24567"),
        ("cache.3f2a9c0d4b5e", "cache.0c0d4b5e3f2a", "cache.ffa9c0d4b5e1"),
    ],
)
def test_family_shares_its_rows_and_keeps_its_permissions(names):
    shop = make_broker()
    for name in names[:2]:
        handle(shop, "queue.created", name=name, arguments=['{<<"x-expires">>,signedint,10000}'])
        handle(shop, "consumer.created", queue=name)
    uses = read_user_activity(shop, "app", "shop", 0).uses
    assert [use.operation for use in uses] == ["consume", "declare"]
    assert load_queue_owners(shop, 0, ())["shop"].find_owners(names[0]) == {"app"}
    objects = with_queues("cache.orders")
    seen = evidence(*(build_observed_operation(use, objects) for use in uses))
    suggestion = suggest(seen, objects, others={"other": consumer("cache.orders", objects=objects)})
    assert [access(suggestion, name) for name in (*names, "cache.orders")] == ["cwr", "cwr", "cwr", ""]


def test_lasting_queues_keep_their_own_rows():
    shop = make_broker()
    append_snapshot(shop, {Kind.QUEUE: [snapshot_queue("shop", "jobs.100", detail=QueueDetail(durable=True), ready=0)]})
    handle(shop, "queue.created", name="jobs.4711", exclusive=True)
    for name in ("jobs.100", "orders.100"):
        handle(shop, "consumer.created", queue=name)
    uses = read_user_activity(shop, "app", "shop", 0).uses
    assert [use.pattern or use.name for use in uses] == ["jobs.100", "orders.100", r"jobs\.[0-9]+"]


def test_page_lists_earlier_rows_under_their_family():
    shop = make_broker()
    for name in ("cache.agent-xkqzp", "orders"):
        handle(shop, "queue.created", name=name)
    handle(shop, "queue.created", name="cache.agent-m2tlw", auto_delete=True)
    configure, *_ = _summarize_usage_by_permission(read_user_activity(shop, "app", "shop", 0))
    assert [line.names for line in configure.lines] == [("orders", "cache.agent-*")]
