"""A broker with stored polls, and rules on it."""

import time
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from brokers.alerts.models import Change, Rule
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.registry import slots
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from brokers.registry.slots import ObjectName

START = int(time.time() * 1000) // 60_000 * 60_000 - 3_600_000
EVERY_MS = 5_000


def declare(broker: Broker, names: Sequence[str], **detail: Any) -> None:
    """Assign slots to queues in the vhost `shop`, in the given order."""
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("shop", name) for name in names], START)
    slots.save_object_details_and_deletions(
        broker, Kind.QUEUE, dict.fromkeys(range(len(names)), _encode_detail(QueueDetail(**detail))), {}
    )


def _encode_detail(detail: QueueDetail) -> bytes:
    import msgspec  # noqa: PLC0415 - of use here alone

    return msgspec.json.encode(detail)


def poll(broker: Broker, place: int, **columns: Sequence[float]) -> None:
    """Store poll number `place` with one value per queue."""
    figures: Mapping[str, np.ndarray] = {name: np.array(values, float) for name, values in columns.items()}
    count = len(next(iter(figures.values())))
    table = Table(np.arange(count, dtype=np.uint32), dict(figures))
    store.save_snapshot(broker.id, Snapshot(START + place * EVERY_MS, {Kind.QUEUE: table}), EVERY_MS)


def make_rule(**fields: Any) -> Rule:
    """Store a rule on `ready` of queues."""
    fields.setdefault("selection", NameSelection.from_fields(fields.pop("object", "")))
    wanted = {"name": "Many wait", "measure": "ready", "kind": "queue", "changed_ms": time.time_ns() // 1000, **fields}
    return Rule.objects.create(**wanted)


def list_changes() -> list[tuple[str, int, str, str]]:
    """Return (object, poll number, old phase, new phase) for each alert change, oldest first."""
    rows = Change.objects.order_by("at_ms", "alert__slot").select_related("alert")
    return [(one.alert.object, (one.at_ms - START) // EVERY_MS, one.before, one.after) for one in rows]
