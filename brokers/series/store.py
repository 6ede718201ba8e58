"""Writing snapshots, and reading single ones."""

from __future__ import annotations

from collections.abc import Collection

from brokers.leases import now_ms
from brokers.registry.models import Broker
from brokers.series.codec import Frame, decode, encode
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot


def append(broker_id: int, frame: Frame, cadence_ms: int) -> Snapshot:
    """Write one snapshot and return its row."""
    return Snapshot.objects.create(
        broker_id=broker_id,
        at_ms=frame.at_ms,
        stored_ms=now_ms(),
        cadence_ms=cadence_ms,
        complete=frame.complete,
        payload=encode(frame),
    )


def load(snapshot_id: int, kinds: Collection[Kind] | None = None) -> Frame | None:
    """Return a snapshot by its id, None where it is gone. Raises CorruptSnapshotError."""
    payload = Snapshot.objects.filter(id=snapshot_id).values_list("payload", flat=True).first()
    return decode(payload, kinds) if payload is not None else None


def latest_id(broker_id: int) -> int | None:
    """Return the id of a broker's newest snapshot."""
    return Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("id", flat=True).first()


def read_intervals(broker_id: int) -> dict[str, int]:
    """Return how often the figures are read that are not in every snapshot: milliseconds by `kind.metric`."""
    return Broker.objects.filter(id=broker_id).values_list("read_every_ms", flat=True).first() or {}
