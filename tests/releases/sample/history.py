"""Metric history: a short one with frequent polls, and a long one that reaches every resolution."""

from typing import Any

from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series import upkeep
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Span
from brokers.metrics.series.read import SeriesByObject, read_series, read_series_by_object
from brokers.metrics.series.retention import Retention, set_retention
from brokers.registry.models import Broker
from tests.brokers.metrics.series.histories import BEGIN, HOUR, METRICS, MINUTE, Rows, Written, samples_stored, walk
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

DAY = 24 * HOUR
END = BEGIN + 33 * DAY
# These queues are stored in different blocks.
SLOTS = [0, 64]
_LONG = "long-history"


class _CompressibleHistory(Written):
    """Limits the random ratios to a few values, which keeps the archive small."""

    def poll(self, at_ms: int, rows: Rows, **options: Any) -> None:
        rounded = {slot: {name: round(value * 2, 0) / 2 for name, value in row.items()} for slot, row in rows.items()}
        super().poll(at_ms, rounded, **options)


def write_short_history(broker: Broker, minutes: int) -> None:
    queues = [snapshot_queue("/", f"{broker.name}.{number}", ready=number) for number in range(max(SLOTS) + 1)]
    append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=BEGIN - 1)
    walk(_CompressibleHistory(broker), broker.id, BEGIN, BEGIN + minutes * MINUTE, cadence_ms=30_000, slots=SLOTS)
    upkeep.maintain_history(broker.id, seconds=600)


def read_short_history(broker: Broker) -> dict[str, Any]:
    series = [
        read_series_by_object(broker.id, Kind.QUEUE, SLOTS, METRICS, BEGIN, BEGIN + 150 * MINUTE, step_ms=step_ms)
        for step_ms in (1000, MINUTE, 10 * MINUTE)
    ]
    return {"polls": samples_stored(broker.id), "series": [_to_json(one) for one in series]}


def write_long_history() -> None:
    written = _CompressibleHistory(make_broker(_LONG, password="fake-password"))
    set_retention(written.broker.id, Retention(raw_h=24 * 14))
    walk(written, 1, BEGIN, END - DAY, cadence_ms=20 * HOUR, slots=SLOTS)
    walk(written, 2, END - 5 * HOUR, END, cadence_ms=MINUTE, slots=SLOTS)
    while upkeep.maintain_history(written.broker.id, seconds=600):
        pass


def read_long_history() -> dict[str, Any]:
    """Return the series and the top queues at each resolution."""
    broker_id, history = Broker.objects.get(name=_LONG).id, {}
    ranges = {"raw": (1, 1000), "minute": (1, MINUTE), "ten_minutes": (33, 10 * MINUTE), "hour": (33, HOUR)}
    for name, (days, step_ms) in ranges.items():
        start_ms = END - days * DAY
        each = read_series_by_object(broker_id, Kind.QUEUE, SLOTS, METRICS, start_ms, END, step_ms=step_ms)
        summed = read_series(broker_id, Kind.QUEUE, SLOTS, ["ready"], start_ms, END, step_ms=step_ms)
        ranking = rank_objects_by_metric(broker_id, Kind.QUEUE, "ready", 9, start_ms, END, by="max")
        history[name] = {
            **_to_json(each),
            "sum": summed.values["ready"].tolist(),
            "top": [(row.slot, row.value) for row in ranking],
        }
    return history


def extend_long_history() -> dict[str, Any]:
    """Poll for four more days, and return the original time range again."""
    written = Written(Broker.objects.get(name=_LONG))
    spans = Span.objects.filter(broker=written.broker)
    # Storage formats 1 and 2 have hourly rollups until day 32, which is inside a window of six days.
    has_partial_window = spans.filter(start_ms=BEGIN + 30 * DAY, end_ms=BEGIN + 32 * DAY).exists()
    for at_ms in range(END + HOUR, END + 4 * DAY, 6 * HOUR):
        written.poll(at_ms, {0: {"ready": 1.0}}, cadence_ms=6 * HOUR)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert upkeep.maintain_history(written.broker.id) == 0
    assert spans.filter(start_ms=BEGIN + (32 if has_partial_window else 30) * DAY, end_ms=BEGIN + 36 * DAY).exists()
    return read_long_history()


def _to_json(series: SeriesByObject) -> dict[str, Any]:
    values = {name: [part[name].tolist() for part in (series.values, series.low, series.high)] for name in METRICS}
    return {"times": series.times_ms.tolist(), **values}
