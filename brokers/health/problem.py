"""The result of a health check: a code, a severity, the affected objects and the measured values."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from brokers.health.dead_letters import DeadLetters
from brokers.health.nodes import NodeHealth
from brokers.health.queues import QueueGroup

NAN = float("nan")


class Severity(StrEnum):
    """The severity of a problem. `UNKNOWN` means that the metrics needed to assess it are missing."""

    CRITICAL = "critical"
    WARNING = "warning"
    UNKNOWN = "unknown"
    NOTICE = "notice"


class Code(StrEnum):
    """The type of a health problem. These values are stored in rules and history, so never change them."""

    # Broker problems.
    NEVER_REACHED = "never_reached"
    UNREACHABLE = "unreachable"
    ADDRESS_UNREACHABLE = "address_unreachable"
    LATE = "late"
    NOT_STORED = "not_stored"
    PARTITION = "partition"
    VHOST_CLOSED = "vhost_closed"
    PROMETHEUS_UNUSABLE = "prometheus_unusable"
    QUEUES_UNREADABLE = "queues_unreadable"
    PROBE_FAILED = "probe_failed"
    ADDED_TWICE = "added_twice"
    # Reported instead of a node alarm to users who can't view nodes.
    PUBLISHERS_BLOCKED = "publishers_blocked"
    # Node problems.
    NODE_DOWN = "node_down"
    MEMORY_ALARM = "memory_alarm"
    MEMORY_HIGH = "memory_high"
    DISK_ALARM = "disk_alarm"
    DISK_LOW = "disk_low"
    FILE_DESCRIPTORS = "file_descriptors"
    PROCESSES = "processes"
    # Queue problems.
    QUEUE_DOWN = "queue_down"
    LOSING_MESSAGES = "losing_messages"
    FILLING = "filling"
    FAILING = "failing"
    REDELIVERY_LOOP = "redelivery_loop"
    EXPIRING = "expiring"
    STUCK_CONSUMER = "stuck_consumer"
    NO_CONSUMER = "no_consumer"
    STALLED = "stalled"
    FALLING_BEHIND = "falling_behind"
    STARVED = "starved"
    DEAD_LETTERS_GROW = "dead_letters_grow"


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem found by a health check.

    - `node`, `vhosts`, `queues` and `dead_letters` identify what is affected. At most one is set. `dead_letters` is
      for dead-letter queues.
    - `value` is the measured value and `limit` is its threshold. They are NaN if they don't apply.
    - `weight` ranks problems of equal severity. A higher weight comes first.
    """

    code: Code
    severity: Severity
    node: NodeHealth | None = None
    queues: QueueGroup | None = None
    dead_letters: DeadLetters | None = None
    vhosts: tuple[str, ...] = ()
    value: float = NAN
    limit: float = NAN
    weight: float = 0.0
