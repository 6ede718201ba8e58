"""Builders for queue list rows that need no database."""

from collections.abc import Sequence
from typing import Any

import msgspec
import numpy as np

from brokers.metrics.series.latest_snapshot import LatestMetrics
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from dashboard.common.queues.arrays import BrokerQueues, QueueRows, build_queue_attribute_columns
from dashboard.queues.lists.query import QueuesQuery
from dashboard.queues.lists.select import filter_and_sort_queues

NAN = float("nan")


def queue(name: str, vhost: str = "/", **more: Any) -> tuple[str, str, QueueDetail, dict[str, float]]:
    """Build a queue from keyword arguments, which may be definition fields or metrics."""
    given = {key: more.pop(key) for key in QueueDetail.__struct_fields__ if key in more}
    detail = QueueDetail(**{"type": "classic", **given})
    return vhost, name, detail, more


def part(
    queues: Sequence[tuple[str, str, QueueDetail, dict[str, float]]],
    *,
    broker_id: int = 1,
    broker: str = "shop",
    fresh: bool = True,
    seen: Sequence[int] | None = None,
) -> BrokerQueues:
    """Build one broker's part of a queue list."""
    objects = [
        KnownObject(slot, vhost, name, msgspec.json.encode(detail), 0, None)
        for slot, (vhost, name, detail, _) in enumerate(queues)
    ]
    metrics = sorted({metric for *_, figures in queues for metric in figures})
    columns = {metric: np.array([figures.get(metric, NAN) for *_, figures in queues]) for metric in metrics}
    table = LatestMetrics(np.arange(len(queues), dtype=np.uint32), objects, columns)
    rows = np.arange(len(queues)) if seen is None else np.array(seen, dtype=np.intp)
    return BrokerQueues(
        broker_id, broker, table, build_queue_attribute_columns(objects), rows, fresh=fresh, why="It does not say."
    )


def names(rows: QueueRows, params: QueuesQuery) -> list[str]:
    """Return the names that match a query, in order."""
    return [rows.get_text_column("name").get_text(row) for row in filter_and_sort_queues(rows, params).ordered.tolist()]
