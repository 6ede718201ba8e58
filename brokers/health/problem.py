"""One thing that is wrong: a code, how much it presses, what it is about and the numbers that show it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from brokers.health.dead_letters import DeadLetters
from brokers.health.nodes import NodeFigures
from brokers.health.queues import QueueGroup

NAN = float("nan")


class Severity(StrEnum):
    """How much a problem presses. `UNKNOWN` is what cannot be judged, since figures are missing."""

    CRITICAL = "critical"
    WARNING = "warning"
    UNKNOWN = "unknown"
    NOTICE = "notice"


class Code(StrEnum):
    """What can be wrong. The words are stored by whoever keeps rules or history: never change one."""

    # Of the broker as a whole.
    NEVER_REACHED = "never_reached"
    UNREACHABLE = "unreachable"
    ADDRESS_UNREACHABLE = "address_unreachable"
    LATE = "late"
    NOT_STORED = "not_stored"
    PARTITION = "partition"
    VHOST_CLOSED = "vhost_closed"
    PROMETHEUS_UNUSABLE = "prometheus_unusable"
    PROBE_FAILED = "probe_failed"
    ADDED_TWICE = "added_twice"
    # An alarm blocks publishers, said to who may not see the nodes.
    PUBLISHERS_BLOCKED = "publishers_blocked"
    # Of a node.
    NODE_DOWN = "node_down"
    MEMORY_ALARM = "memory_alarm"
    MEMORY_HIGH = "memory_high"
    DISK_ALARM = "disk_alarm"
    DISK_LOW = "disk_low"
    FILE_DESCRIPTORS = "file_descriptors"
    PROCESSES = "processes"
    # Of queues.
    QUEUE_DOWN = "queue_down"
    LOSING_MESSAGES = "losing_messages"
    FILLING = "filling"
    STUCK_CONSUMER = "stuck_consumer"
    NO_CONSUMER = "no_consumer"
    STALLED = "stalled"
    FALLING_BEHIND = "falling_behind"
    STARVED = "starved"
    DEAD_LETTERS_GROW = "dead_letters_grow"


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that is wrong with a broker.

    `node` is set where it is about a node, `queues` where it is about queues of one vhost, `letters` where it is about
    its dead-letter queues, `vhosts` (names) where it is about vhosts. `value` and `limit` are what was measured and
    where that ends, in the unit of the figure (bytes, messages, descriptors), NaN where there is none. `weight` orders
    problems of one severity, the worst highest.
    """

    code: Code
    severity: Severity
    node: NodeFigures | None = None
    queues: QueueGroup | None = None
    letters: DeadLetters | None = None
    vhosts: tuple[str, ...] = ()
    value: float = NAN
    limit: float = NAN
    weight: float = 0.0
