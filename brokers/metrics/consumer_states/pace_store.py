"""Stores what was learned about each queue's pace, and answers how a queue is worked."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

import msgspec
import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.core.versions import Version
from brokers.metrics.consumer_states.pace import get_job_seconds, select_pace_columns
from brokers.metrics.consumer_states.work_hints import CODES, WorkOverride
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot, encode_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import QueuePaces
from brokers.rabbitmq.libraries.work_patterns import CELERY, WorkPattern
from brokers.registry.details import QueueDetail

logger = logging.getLogger(__name__)
_OVERRIDES = Version(QueuePaces, "overrides", where="broker_id = %s")
_PATTERNS = {code: pattern for pattern, code in CODES.items()}


class WorkSource(StrEnum):
    """How Warren knows a queue's work pattern."""

    HISTORY = "history"
    LIBRARY = "library"
    OWNER = "owner"


@dataclass(frozen=True, slots=True)
class QueueWork:
    """How a queue is worked. Unknown values are None.

    - `interval_s` is the time between batches or polls, or the duration of a job.
    - `job_s` is the time between one consumer's acks, whatever the pattern. It is 0 if they are prompt.
    """

    pattern: WorkPattern | None = None
    source: WorkSource | None = None
    library: str | None = None
    interval_s: float | None = None
    is_interval_set: bool = False
    job_s: float | None = None
    worked_ms: int | None = None


class BrokerPaces:
    """The stored paces and overrides of one broker's queues."""

    def __init__(self, learned: Snapshot | None, overrides: Mapping[int, WorkOverride]) -> None:
        table = learned.table(Kind.QUEUE) if learned else Table(np.empty(0, dtype=np.uint32), {})
        p = select_pace_columns(table, table.slots)
        away_s = np.where((p["cycle"] > 0) & (p["pattern"] == CODES[WorkPattern.BATCH]), p["cycle"], p["away.usual"])
        self._rows = {slot: row for row, slot in enumerate(table.slots.tolist())}
        self._values = np.column_stack([p["pattern"], away_s, get_job_seconds(p), p["worked_ms"]])
        self._overrides = overrides
        # The queues whose growth is reported only after it has outlasted a burst.
        self.surging: frozenset[int] = frozenset(table.slots[p["surge"] > 0].tolist())

    def get_work(self, slot: int, detail: QueueDetail) -> QueueWork:
        """Return how a queue is worked, according to its owner, or else its library, or else its history."""
        code, away_s, job_s, worked_ms = self._values[self._rows[slot]].tolist() if slot in self._rows else [0] * 4
        pattern, hint = _PATTERNS.get(int(code)), detail.library_pattern
        source, library, given_s = WorkSource.HISTORY if pattern else None, None, 0.0
        if slot in self._overrides:
            (pattern, given_s), source = self._overrides[slot], WorkSource.OWNER
        # Every Celery queue can hold scheduled tasks, but few do.
        elif hint and (hint != CELERY or pattern is WorkPattern.SCHEDULED):
            (pattern, library), source = hint, WorkSource.LIBRARY
        elif pattern is WorkPattern.SCHEDULED and detail.silent_channels:
            pattern = WorkPattern.SUBSCRIBED
        interval_s = 0.0
        if pattern is WorkPattern.LONG_JOBS:
            interval_s = job_s = given_s or job_s
        elif pattern in {WorkPattern.BATCH, WorkPattern.POLLED}:
            interval_s = given_s or away_s
        known_job_s = job_s if job_s or worked_ms else None
        return QueueWork(pattern, source, library, interval_s or None, given_s > 0, known_job_s, int(worked_ms) or None)


_cached: BrokerCache[tuple[int, BrokerPaces]] = BrokerCache()


def get_broker_paces(broker_id: int, at_ms: int) -> BrokerPaces:
    """Return a broker's paces. They are loaded once for each `at_ms`, such as the time of the latest snapshot."""
    cached = _cached.get(broker_id)
    if cached is None or cached[0] != at_ms:
        paces = BrokerPaces(load_learned_paces(broker_id), decode_overrides(load_encoded_overrides(broker_id)))
        cached = _cached[broker_id] = at_ms, paces
    return cached[1]


def save_learned_paces(broker_id: int, at_ms: int, paces: Table) -> None:
    _save(broker_id, learned=encode_snapshot(Snapshot(at_ms, {Kind.QUEUE: paces})))


def load_learned_paces(broker_id: int) -> Snapshot | None:
    """Return the pace columns as a snapshot's queue table, or None if none are stored."""
    payload = QueuePaces.objects.filter(broker_id=broker_id).values_list("learned", flat=True).first()
    try:
        return decode_snapshot(payload) if payload else None
    except CorruptSnapshotError as error:
        logger.warning("Broker %s: the stored queue paces can't be read and will be relearned: %s", broker_id, error)
        return None


def save_overrides(broker_id: int, overrides: Mapping[int, WorkOverride]) -> None:
    """Store the owners' work patterns by queue ID, if they have changed."""
    encoded = msgspec.json.encode(sorted(overrides.items())) if overrides else b""
    if encoded != load_encoded_overrides(broker_id):
        _save(broker_id, overrides=encoded)
        _cached.evict(broker_id)


def load_encoded_overrides(broker_id: int) -> bytes:
    return bytes(_OVERRIDES.read(broker_id) or b"")


def decode_overrides(encoded: bytes) -> dict[int, WorkOverride]:
    return dict(msgspec.json.decode(encoded or b"[]", type=list[tuple[int, WorkOverride]]))


def _save(broker_id: int, **fields: bytes) -> None:
    QueuePaces.objects.bulk_create(
        [QueuePaces(broker_id=broker_id, **fields)],
        update_conflicts=True,
        update_fields=list(fields),
        unique_fields=["broker"],
    )
