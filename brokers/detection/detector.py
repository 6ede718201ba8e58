"""What a detector is, what it gets and what it returns."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

import msgspec

from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.registry.models import Broker


class MissingInputError(Exception):
    """A step that the detector depends on has failed, and has reported that itself."""


class Schedule(Enum):
    # On the latest poll, every 15 seconds or less often on a large broker. The detector sends no request to the broker.
    POLL = auto()
    # Every 30 seconds. The detector may query the broker.
    URGENT = auto()
    # Every 5 to 15 minutes. The detector may query the broker, and never delays the others.
    ROUTINE = auto()


@dataclass(frozen=True, slots=True)
class Context:
    """A detector's input."""

    broker: Broker
    snapshot: LatestSnapshot
    now_ms: int
    # The findings and the encoded state of the detector's last successful run, which may have been in another process.
    previous: Sequence[Finding] = ()
    state: bytes | None = None

    def load_state[S: msgspec.Struct](self, shape: type[S]) -> S:
        return msgspec.msgpack.decode(self.state, type=shape) if self.state else shape()


@dataclass(slots=True)
class Result:
    """A detector's output. A previous finding that is missing has recovered, unless it has an ending or is unread."""

    findings: list[Finding] = field(default_factory=list)
    # What ended a problem that didn't recover, such as "The shovel was deleted."
    endings: dict[ProblemIdentity, str] = field(default_factory=dict)
    # Replaces the stored detail of a problem that has ended, such as "Replay 3 succeeded."
    final_details: dict[ProblemIdentity, str] = field(default_factory=dict)
    # The vhosts that couldn't be checked, and why. Their findings stay as they were.
    unread_vhosts: set[str] = field(default_factory=set)
    error: str = ""
    # How long to wait before the next run, if not the schedule's default.
    every_ms: int | None = None
    # It is stored, so a new field needs a default. None keeps the previous state.
    state: msgspec.Struct | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Detector:
    """Finds one type of fault on a broker. If it raises or hangs, its previous findings stay open."""

    # Stored, so never rename one.
    name: str
    # What users see if it fails, such as "Shovel check".
    label: str
    detect: Callable[[Context], Result]
    schedule: Schedule = Schedule.POLL
    source: Source = Source.HEALTH
    # For a fault that thousands of queues can have at once. It returns the title and detail of a finding that is
    # shown or sent, given the queue's row in the latest snapshot, where the fault may have just ended.
    describe: Callable[[Finding, LatestSnapshot, int], tuple[str, str]] | None = None
