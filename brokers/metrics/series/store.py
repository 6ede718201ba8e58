"""Stores and loads individual snapshots."""

from brokers.core import clock
from brokers.core.versions import Version, cache_until_changed
from brokers.metrics.series.codec import Snapshot, decode_snapshot, encode_snapshot
from brokers.metrics.series.index import get_newest_snapshot_row
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.registry.models import Broker


def save_snapshot(broker_id: int, snapshot: Snapshot, cadence_ms: int) -> StoredSnapshot:
    return StoredSnapshot.objects.create(
        broker_id=broker_id,
        at_ms=snapshot.at_ms,
        stored_ms=clock.now_ms(),
        cadence_ms=cadence_ms,
        complete=snapshot.complete,
        payload=encode_snapshot(snapshot),
    )


def load_snapshot(snapshot_id: int) -> Snapshot | None:
    """Return None if the snapshot no longer exists. Raises CorruptSnapshotError."""
    payload = StoredSnapshot.objects.filter(id=snapshot_id).values_list("payload", flat=True).first()
    return decode_snapshot(payload) if payload is not None else None


def get_latest_snapshot_id(broker_id: int) -> int | None:
    row = get_newest_snapshot_row(broker_id)
    return row.id if row else None


@cache_until_changed(Version(Broker, "read_every_ms", where="id = %s"))
def load_metric_intervals(broker_id: int) -> dict[str, int]:
    """Return how often each of the less frequently polled metrics is read, in milliseconds by `kind.metric`."""
    return Broker.objects.filter(id=broker_id).values_list("read_every_ms", flat=True).first() or {}
