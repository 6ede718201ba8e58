"""The codes of the health problems that other modules refer to."""

from enum import StrEnum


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
