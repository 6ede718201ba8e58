"""Measures the CPU time of recording changes, and of the timeline's queries. Polls run no timeline code."""

from typing import TYPE_CHECKING

from benchmarks.support.cpu import measure_median_ms
from benchmarks.support.results import Result

if TYPE_CHECKING:
    from brokers.registry.models import Broker


def measure_timeline(queues: int, events: int) -> list[Result]:
    from tests.support.builders import make_broker

    broker = make_broker("large")
    recording = _measure_recording(broker, queues)
    _measure_reading(broker, queues, events)
    return [recording]


def _measure_recording(broker: Broker, count: int) -> Result:
    from brokers.core.clock import now_ms
    from brokers.polling.definitions.fetch import BrokerDefinitions
    from brokers.polling.definitions.object_details import convert_definitions_to_object_details
    from brokers.rabbitmq.management.structs import Binding, Consumer, Exchange, Queue, QueueRef, Vhost
    from brokers.timeline.recorder import record_changes

    names = [f"queue.{number}" for number in range(count)]
    arguments = {"x-dead-letter-exchange": "dlx"}
    definitions = BrokerDefinitions(
        vhosts=[Vhost(name="shop")],
        closed=frozenset(),
        policies=[],
        operator_policies=[],
        exchanges=[Exchange(vhost="shop", name=name, type="direct") for name in ("", "events", "dlx")],
        queues=[Queue(vhost="shop", name=name, type="classic", durable=True, arguments=arguments) for name in names],
        bindings=[Binding(vhost="shop", source="events", destination=name, routing_key=name) for name in names],
        bindings_wanted=True,
        consumers=[Consumer(queue=QueueRef(vhost="shop", name=name)) for name in names],
    )
    reading = measure_median_ms(lambda: convert_definitions_to_object_details(definitions, {}))
    recording = measure_median_ms(lambda: record_changes(broker, definitions, now_ms()))
    return Result("record changes", recording, "ms", "processing the definitions", reading)


def _measure_reading(broker: Broker, queues: int, count: int) -> None:
    from brokers.core.clock import now_ms
    from brokers.metrics.series.metrics import Kind
    from brokers.timeline.models import AffectedObject, ObservedChange
    from dashboard.accounts.models import AuditEntry
    from dashboard.accounts.rights import Rights, Role, Scope
    from dashboard.timeline.queries import (
        TimelineTarget,
        list_changes_in_preceding_hour,
        list_chart_markers,
        read_timeline,
    )
    from tests.support.builders import SnapshotObject, append_snapshot, snapshot_queue

    seen = [snapshot_queue("shop", f"queue.{number}", ready=0) for number in range(queues)]
    append_snapshot(broker, {Kind.VHOST: [SnapshotObject("", "shop")], Kind.QUEUE: seen})
    now, place = now_ms(), {"broker": broker, "vhost": "shop"}
    actions = ("letters.look", "queue.declare", "letters.look", "queue.purge")
    AuditEntry.objects.bulk_create(
        AuditEntry(**place, action=actions[number % 4], subject=f"queue.{number % queues}", outcome="done")
        for number in range(count)
    )
    changes = ObservedChange.objects.bulk_create(
        ObservedChange(**place, action="consumers.gone", since_ms=at_ms - 5000, at_ms=at_ms)
        for at_ms in range(now - count * 60_000, now, 60_000)
    )
    AffectedObject.objects.bulk_create(
        AffectedObject(**place, change=change, kind="queue", name=f"queue.{number % queues}", at_ms=change.at_ms)
        for number, change in enumerate(changes)
    )
    rights = Rights(scopes=frozenset({Scope(Role.VIEWER, broker.pk, "shop")}))
    queue = TimelineTarget(broker.pk, "shop", "queue", "queue.1")
    for name, run in {
        "Timeline page": lambda: read_timeline(rights, TimelineTarget()),
        "Overview's markers": lambda: list_chart_markers(rights, [TimelineTarget()]),
        "A queue's markers": lambda: list_chart_markers(rights, [queue]),
        "Changes before a problem": lambda: list_changes_in_preceding_hour(rights, queue, now),
    }.items():
        print(f"{name}: {measure_median_ms(run):.0f} ms")
