"""What changed on a broker as a whole between two polls, as events with a sentence for a person. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

import msgspec

# What is said of a node's uptime can be so old: the moment of one start differs by that between polls.
_UPTIME_AGE_MS = 10_000


class EventKind(StrEnum):
    """What happened."""

    UNREACHABLE = "unreachable"
    BACK = "back"
    # Nobody asked a broker that was unreachable: it was paused, or Warren stood still.
    UNASKED = "unasked"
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


class EventSeverity(StrEnum):
    """How much an event needs a person."""

    CRITICAL = "critical"
    WARNING = "warning"
    NOTICE = "notice"
    OK = "ok"


class PolledNode(msgspec.Struct, frozen=True):
    """One node; None is *unknown*, and neither begins nor ends anything."""

    running: bool | None = None
    memory_alarm: bool | None = None
    disk_alarm: bool | None = None
    # Nodes that it has lost sight of.
    partitions: tuple[str, ...] | None = None
    # When it started, by the uptime that it said last, and when it said so (Unix milliseconds).
    started_ms: int | None = None
    said_ms: int = 0


class PolledBroker(msgspec.Struct, frozen=True):
    """One broker as a whole, as a poll saw it."""

    version: str = ""
    nodes: dict[str, PolledNode] = {}
    # The broker told which nodes there are; else they are those that were seen, and there may be others.
    listed: bool = True


@dataclass(frozen=True, slots=True)
class Event:
    """One change; `node` is empty where it concerns the broker."""

    kind: EventKind
    severity: EventSeverity
    sentence: str
    node: str = ""
    detail: str = ""


def changes(before: PolledBroker | None, after: PolledBroker) -> list[Event]:
    """Return what happened between two polls; on the first sight (`before` is None) what is wrong already."""
    events: list[Event] = []
    if before and before.version and after.version and before.version != after.version:
        says = f"The RabbitMQ version changed from {before.version} to {after.version}."
        events.append(Event(EventKind.VERSION, EventSeverity.NOTICE, says))
    nodes_before = before.nodes if before else {}
    for name, node in after.nodes.items():
        if before is not None and before.listed and name not in nodes_before:
            events.append(Event(EventKind.NODE_JOINED, EventSeverity.NOTICE, f"Node {name} joined the cluster.", name))
        events += _node_changes(name, nodes_before.get(name, PolledNode()), node)
    events += [
        Event(EventKind.NODE_LEFT, EventSeverity.NOTICE, f"Node {name} left the cluster.", name)
        for name in nodes_before
        if after.listed and name not in after.nodes
    ]
    return events


def reachability(name: str, failures_before: int, failures_after: int, sentence: str, failing_ms: int) -> list[Event]:
    """Return the event of a broker that became unreachable (second failure in a row) or is back after that."""
    if failures_before < 2 <= failures_after:
        return [Event(EventKind.UNREACHABLE, EventSeverity.CRITICAL, f"{name} is unreachable. {sentence}".rstrip())]
    if failures_before >= 2 and failures_after == 0:
        return [Event(EventKind.BACK, EventSeverity.OK, f"{name} is reachable again after {_span(failing_ms)}.")]
    return []


def unasked(name: str) -> Event:
    """Return the event of an unreachable broker that was asked nothing for a while after."""
    says = f"Gap in the data for {name}: polling was paused or Warren was stopped."
    return Event(EventKind.UNASKED, EventSeverity.NOTICE, says)


def seen_of(stored: bytes | memoryview) -> PolledBroker | None:
    """Return the facts that a poll stored, None where there are none or they are of another version of ours."""
    try:
        return msgspec.json.decode(bytes(stored), type=PolledBroker) if stored else None
    except msgspec.MsgspecError:
        return None


def merge(before: PolledBroker | None, after: PolledBroker) -> PolledBroker:
    """Fill what this poll could not see with what was seen before, so that an alarm that lasts is not raised twice."""
    if before is None:
        return after
    nodes = {name: _merged(before.nodes.get(name, PolledNode()), node) for name, node in after.nodes.items()}
    if not after.listed:
        nodes = before.nodes | nodes
    return PolledBroker(after.version or before.version, nodes, after.listed or before.listed)


def _merged(before: PolledNode, after: PolledNode) -> PolledNode:
    return PolledNode(
        running=before.running if after.running is None else after.running,
        memory_alarm=before.memory_alarm if after.memory_alarm is None else after.memory_alarm,
        disk_alarm=before.disk_alarm if after.disk_alarm is None else after.disk_alarm,
        partitions=before.partitions if after.partitions is None else after.partitions,
        started_ms=before.started_ms if after.started_ms is None else after.started_ms,
        said_ms=before.said_ms if after.started_ms is None else after.said_ms,
    )


# For each alarm: the kinds of its two events and what they say of a node.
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


def _node_changes(name: str, before: PolledNode, after: PolledNode) -> list[Event]:
    events: list[Event] = []
    if after.running is False and before.running is not False:
        events.append(Event(EventKind.NODE_DOWN, EventSeverity.CRITICAL, f"Node {name} is down.", name))
    if _restarted(before, after):
        events.append(Event(EventKind.NODE_RESTARTED, EventSeverity.NOTICE, f"Node {name} restarted.", name))
    elif after.running is True and before.running is False:
        events.append(Event(EventKind.NODE_UP, EventSeverity.OK, f"Node {name} is running again.", name))
    for alarm, (up, up_says, over, over_says) in _ALARMS.items():
        was, now = getattr(before, alarm), getattr(after, alarm)
        if now is True and was is not True:
            events.append(Event(up, EventSeverity.CRITICAL, up_says.format(node=name), name))
        if now is False and was is True:
            events.append(Event(over, EventSeverity.OK, over_says.format(node=name), name))
    lost = sorted(set(after.partitions or ()) - set(before.partitions or ()))
    if lost:
        events.append(
            Event(
                EventKind.PARTITION,
                EventSeverity.CRITICAL,
                f"Network partition: {name} can't reach {', '.join(lost)}.",
                name,
            )
        )
    if before.partitions and after.partitions == ():
        events.append(
            Event(EventKind.PARTITION_HEALED, EventSeverity.OK, f"Node {name} can reach all other nodes again.", name)
        )
    return events


def _restarted(before: PolledNode, after: PolledNode) -> bool:
    """Tell whether a node started anew, whether or not a poll saw it down: it started after it was last there.

    In a crash loop each poll may find it as young as the one before.
    """
    if before.started_ms is None or after.started_ms is None or after.running is False:
        return False
    return after.started_ms > max(before.started_ms + _UPTIME_AGE_MS, before.said_ms - _UPTIME_AGE_MS)


def _span(span_ms: int) -> str:
    seconds = max(0, span_ms) // 1000
    if seconds < 60:
        return f"{seconds} s"
    if seconds < 3600:
        return f"{seconds // 60} min {seconds % 60} s"
    return f"{seconds // 3600} h {seconds % 3600 // 60} min"
