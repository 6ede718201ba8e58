"""The API's description of how a queue is worked."""

from __future__ import annotations

from ninja import Schema
from pydantic import Field

from brokers.metrics.consumer_states.pace_store import WorkSource
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.status.text.work import get_queue_work
from dashboard.core.api.schemas import Moment, format_timestamp


class QueueWorkItem(Schema):
    """How a queue is worked. Unknown values are null."""

    pattern: WorkPattern | None
    source: WorkSource | None = Field(description="How Warren knows the pattern.")
    library: str | None = Field(description="The library or convention that implies the pattern.")
    interval_s: int | None = Field(description="The seconds between batches or polls, or the duration of a job.")
    last_consumed: Moment | None = Field(description="When a message was last consumed. Up to 2 minutes behind.")


def serialize_queue_work(snapshot: LatestSnapshot | None, slot: int) -> QueueWorkItem:
    work = get_queue_work(snapshot, slot)
    return QueueWorkItem(
        pattern=work.pattern,
        source=work.source,
        library=work.library,
        interval_s=None if work.interval_s is None else round(work.interval_s),
        last_consumed=format_timestamp(work.worked_ms),
    )
