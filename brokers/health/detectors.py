"""Lists the detectors, and runs them so that one that raises or hangs costs only its own results."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import TypeVar

from brokers.health.problem import Code
from brokers.periodic.parts import run_part

T = TypeVar("T")
D = TypeVar("D")


class Detector(StrEnum):
    """A step in finding a broker's problems. The value is the label that users see if it fails."""

    BROKER_STATE = "Broker state"
    SNAPSHOT = "Latest metrics"
    # These run once per poll.
    NODE_SUMMARY = "Node summary"
    VHOST_SUMMARY = "Vhost summary"
    OWN_READS = "Peek and scan check"
    QUEUE_DOWN = "Queue availability check"
    MESSAGE_LOSS = "Message loss check"
    FILLING = "Queue capacity check"
    FAILING = "Failing queue check"
    CONSUMERS = "Consumer check"
    STUCK_CONSUMERS = "Stuck consumer check"
    DEAD_LETTERS = "Dead-letter queue check"
    # These run whenever problems are listed.
    POLLING = "Reachability check"
    MANAGEMENT_URL = "Management URL check"
    PROBE = "Flow probe check"
    ACCESS = "Metric access check"
    PARTITION = "Partition check"
    NODE_DOWN = "Node availability check"
    MEMORY = "Memory check"
    DISK = "Disk space check"
    NODE_LIMITS = "Node limit check"
    QUEUE_SEVERITY = "Queue problem severity"
    QUEUE_LIST = "Queue problem list"
    DUPLICATES = "Duplicate broker check"
    HEALTH_LIST = "Health problem list"
    ALERT_LIST = "Alert list"
    STORED_LIST = "Stored problem list"
    PROBLEM_LIST = "Problem list"
    INCIDENTS = "Incident grouping"
    OWNERS = "Owner lookup"
    # These store their problems, which stay open until they succeed again.
    FAILURE_GROUPS = "Failure group check"
    STOPPED_SCANS = "Stopped scan check"


_MEMORY = (Code.MEMORY_ALARM, Code.MEMORY_HIGH, Code.PUBLISHERS_BLOCKED)
_DISK = (Code.DISK_ALARM, Code.DISK_LOW, Code.PUBLISHERS_BLOCKED)
_NODE_LIMITS = (Code.FILE_DESCRIPTORS, Code.PROCESSES)
_QUEUE_CHECKS: dict[Detector, tuple[Code, ...]] = {
    Detector.QUEUE_DOWN: (Code.QUEUE_DOWN,),
    Detector.MESSAGE_LOSS: (Code.LOSING_MESSAGES,),
    Detector.FILLING: (Code.FILLING,),
    Detector.FAILING: (Code.FAILING, Code.REDELIVERY_LOOP, Code.EXPIRING),
    Detector.CONSUMERS: (Code.NO_CONSUMER, Code.STALLED, Code.FALLING_BEHIND, Code.STARVED),
    Detector.STUCK_CONSUMERS: (Code.STUCK_CONSUMER,),
    Detector.DEAD_LETTERS: (Code.DEAD_LETTERS_GROW,),
}
_QUEUES = tuple(code for codes in _QUEUE_CHECKS.values() for code in codes)
# The problems that may go unnoticed while a detector is failing. One that isn't listed here can hide any problem.
DETECTED_CODES: dict[Detector, tuple[Code, ...]] = {
    **_QUEUE_CHECKS,
    Detector.NODE_SUMMARY: (Code.NODE_DOWN, Code.PARTITION, Code.ADDED_TWICE, *_MEMORY, *_DISK, *_NODE_LIMITS),
    Detector.VHOST_SUMMARY: (Code.VHOST_CLOSED,),
    Detector.OWN_READS: (),
    Detector.POLLING: (Code.NEVER_REACHED, Code.UNREACHABLE, Code.LATE, Code.NOT_STORED),
    Detector.MANAGEMENT_URL: (Code.ADDRESS_UNREACHABLE,),
    Detector.PROBE: (Code.PROBE_FAILED,),
    Detector.ACCESS: (Code.PROMETHEUS_UNUSABLE, Code.QUEUES_UNREADABLE, Code.VHOST_CLOSED),
    Detector.PARTITION: (Code.PARTITION,),
    Detector.NODE_DOWN: (Code.NODE_DOWN,),
    Detector.MEMORY: _MEMORY,
    Detector.DISK: _DISK,
    Detector.NODE_LIMITS: _NODE_LIMITS,
    Detector.QUEUE_SEVERITY: _QUEUES,
    Detector.QUEUE_LIST: _QUEUES,
    Detector.DUPLICATES: (Code.ADDED_TWICE,),
    Detector.HEALTH_LIST: tuple(Code),
    Detector.INCIDENTS: (),
    Detector.OWNERS: (),
}


class DetectorRun:
    """Calls the detectors of one broker, and collects those that `failed`."""

    def __init__(self, broker_id: int, failed: Iterable[Detector] = ()) -> None:
        self._broker_id = broker_id
        self.failed = frozenset(failed)

    def call(self, detector: Detector, function: Callable[[], T], *, default: D) -> T | D:
        """Return the result of `function`, or `default` if it raises or is hanging."""
        results: list[T] = run_part(detector.value, self._broker_id, lambda: [function()], default=[])
        if results:
            return results[0]
        self.failed |= {detector}
        return default

    def collect(self, detector: Detector, function: Callable[[], Iterable[T]]) -> list[T]:
        """Return the results of `function` as a list, which is empty if it raises or is hanging."""
        return self.call(detector, lambda: list(function()), default=[])

    def may_have_missed(self, code: Code) -> bool:
        return any(code in DETECTED_CODES.get(detector, (code,)) for detector in self.failed)
