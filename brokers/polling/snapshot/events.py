"""Detects broker-level changes between two polls and describes them as events."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Literal

import msgspec

from brokers.core.decoders import decode_stored_json
from brokers.core.severity import Severity

# Stored instead of a severity if the event ends a fault.
_RECOVERED: Final = "ok"
# A reported uptime can be this stale, so the computed start time varies by this much between polls.
UPTIME_AGE_MS = 10_000


class EventKind(StrEnum):
    UNREACHABLE = "unreachable"
    BACK = "back"
    # Polling of an unreachable broker stopped because it was paused or Warren was not running.
    UNASKED = "unasked"
    # Warren was not polling. Unlike UNASKED, this doesn't end an outage of the broker.
    DOWNTIME = "downtime"
    MEMORY_ALARM = "memory_alarm"
    MEMORY_ALARM_OVER = "memory_alarm_over"
    DISK_ALARM = "disk_alarm"
    DISK_ALARM_OVER = "disk_alarm_over"
    NODE_DOWN = "node_down"
    NODE_UP = "node_up"
    NODE_RESTARTED = "node_restarted"
    NODE_JOINED = "node_joined"
    NODE_LEFT = "node_left"
    PARTITION = "partition"
    PARTITION_HEALED = "partition_healed"
    VERSION = "version"


class PolledNode(msgspec.Struct, frozen=True):
    """A node's status in one poll. Unknown values are None, and never trigger an event."""

    running: bool | None = None
    memory_alarm: bool | None = None
    disk_alarm: bool | None = None
    # The nodes that this node can't reach.
    partitions: tuple[str, ...] | None = None
    # The start time derived from the last reported uptime, and the time of that report (Unix milliseconds).
    started_ms: int | None = None
    said_ms: int = 0


class PolledBroker(msgspec.Struct, frozen=True):
    """A broker's version and node statuses in one poll."""

    version: str = ""
    nodes: dict[str, PolledNode] = {}
    # True if the broker listed its nodes. Otherwise `nodes` may be incomplete.
    listed: bool = True
    # True if neither Prometheus nor the management API returned the queues.
    lacks_queues: bool = False
    # For each recent poll, the nodes of the other cluster that responded, or "" if this cluster did.
    other_responders: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Event:
    """A change in a broker's status. `node` is empty if the change affects the whole broker."""

    kind: EventKind
    severity: Severity | Literal["ok"]
    title: str
    node: str = ""
    detail: str = ""
    end_ms: int | None = None


def detect_broker_events(before: PolledBroker | None, after: PolledBroker) -> list[Event]:
    """Return an event for each change between two polls. Without `before`, each existing problem is an event."""
    events: list[Event] = []
    if before and before.version and after.version and before.version != after.version:
        says = f"The RabbitMQ version changed from {before.version} to {after.version}."
        events.append(Event(EventKind.VERSION, Severity.NOTICE, says))
    nodes_before = before.nodes if before else {}
    for name, node in after.nodes.items():
        if before is not None and before.listed and name not in nodes_before:
            events.append(Event(EventKind.NODE_JOINED, Severity.NOTICE, f"Node {name} joined the cluster.", name))
        events += _detect_node_events(name, nodes_before.get(name, PolledNode()), node)
    events += [
        Event(EventKind.NODE_LEFT, Severity.NOTICE, f"Node {name} left the cluster.", name)
        for name in nodes_before
        if after.listed and name not in after.nodes
    ]
    return events


def detect_reachability_events(
    name: str, failures_before: int, failures_after: int, detail: str, failing_ms: int
) -> list[Event]:
    """Return an event if the broker became unreachable (two consecutive failures) or recovered."""
    if failures_before < 2 <= failures_after:
        return [Event(EventKind.UNREACHABLE, Severity.CRITICAL, f"{name} is unreachable. {detail}".rstrip())]
    if failures_before >= 2 and failures_after == 0:
        return [Event(EventKind.BACK, _RECOVERED, f"{name} is reachable again after {_format_duration(failing_ms)}.")]
    return []


def build_polling_gap_event(name: str) -> Event:
    """Return the event for a period in which an unreachable broker was not polled."""
    says = f"Gap in the data for {name}: polling was paused or Warren was stopped."
    return Event(EventKind.UNASKED, Severity.NOTICE, says)


def build_downtime_event(kind: EventKind, start_ms: int, end_ms: int) -> Event:
    """Return the event for a period in which Warren was stopped or couldn't poll."""
    title = f"Warren was not monitoring for {_format_duration(end_ms - start_ms)}."
    return Event(kind, Severity.WARNING, title, detail="No metrics were collected", end_ms=end_ms)


def decode_polled_broker(stored: bytes | memoryview) -> PolledBroker | None:
    return decode_stored_json(stored, PolledBroker)


def merge_broker_status(before: PolledBroker | None, after: PolledBroker) -> PolledBroker:
    """Fill in unknown values from the previous status, so that an ongoing alarm isn't reported twice."""
    if before is None:
        return after
    nodes = {name: _merge_node_status(before.nodes.get(name, PolledNode()), node) for name, node in after.nodes.items()}
    if not after.listed:
        nodes = before.nodes | nodes
    return PolledBroker(
        after.version or before.version,
        nodes,
        after.listed or before.listed,
        after.lacks_queues,
        before.other_responders,
    )


def _merge_node_status(before: PolledNode, after: PolledNode) -> PolledNode:
    return PolledNode(
        running=before.running if after.running is None else after.running,
        memory_alarm=before.memory_alarm if after.memory_alarm is None else after.memory_alarm,
        disk_alarm=before.disk_alarm if after.disk_alarm is None else after.disk_alarm,
        partitions=before.partitions if after.partitions is None else after.partitions,
        started_ms=before.started_ms if after.started_ms is None else after.started_ms,
        said_ms=before.said_ms if after.started_ms is None else after.said_ms,
    )


# The event kind and message for the start and the end of each alarm.
_ALARMS: Mapping[str, tuple[EventKind, str, EventKind, str]] = {
    "memory_alarm": (
        EventKind.MEMORY_ALARM,
        "Memory alarm on {node}: publishers are blocked.",
        EventKind.MEMORY_ALARM_OVER,
        "The memory alarm on {node} cleared.",
    ),
    "disk_alarm": (
        EventKind.DISK_ALARM,
        "Disk alarm on {node}: publishers are blocked.",
        EventKind.DISK_ALARM_OVER,
        "The disk alarm on {node} cleared.",
    ),
}


def _detect_node_events(name: str, before: PolledNode, after: PolledNode) -> list[Event]:
    events: list[Event] = []
    if after.running is False and before.running is not False:
        events.append(Event(EventKind.NODE_DOWN, Severity.CRITICAL, f"Node {name} is down.", name))
    if _has_restarted(before, after):
        events.append(Event(EventKind.NODE_RESTARTED, Severity.NOTICE, f"Node {name} restarted.", name))
    elif after.running is True and before.running is False:
        events.append(Event(EventKind.NODE_UP, _RECOVERED, f"Node {name} is running again.", name))
    for alarm, (up, up_says, over, over_says) in _ALARMS.items():
        was, now = getattr(before, alarm), getattr(after, alarm)
        if now is True and was is not True:
            events.append(Event(up, Severity.CRITICAL, up_says.format(node=name), name))
        if now is False and was is True:
            events.append(Event(over, _RECOVERED, over_says.format(node=name), name))
    lost = sorted(set(after.partitions or ()) - set(before.partitions or ()))
    if lost:
        title = f"Network partition: {name} can't reach {', '.join(lost)}."
        events.append(Event(EventKind.PARTITION, Severity.CRITICAL, title, name))
    if before.partitions and after.partitions == ():
        title = f"Node {name} can reach all other nodes again."
        events.append(Event(EventKind.PARTITION_HEALED, _RECOVERED, title, name))
    return events


def _has_restarted(before: PolledNode, after: PolledNode) -> bool:
    """Compare start times, not uptimes, because a node in a crash loop can report the same uptime in every poll."""
    if before.started_ms is None or after.started_ms is None or after.running is False:
        return False
    return after.started_ms > max(before.started_ms + UPTIME_AGE_MS, before.said_ms - UPTIME_AGE_MS)


def _format_duration(span_ms: int) -> str:
    seconds = max(0, span_ms) // 1000
    if seconds < 60:
        return f"{seconds} s"
    if seconds < 3600:
        return f"{seconds // 60} min {seconds % 60} s"
    if seconds >= 2 * 86_400:
        return f"{seconds // 86_400} days {seconds % 86_400 // 3600} h"
    return f"{seconds // 3600} h {seconds % 3600 // 60} min"
