"""Describes how a queue is worked, and how far it is from its own pace."""

from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.core.units.plurals import pluralize
from brokers.metrics.consumer_states.pace_store import QueueWork, WorkSource, get_broker_paces
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.details import decode_queue_detail
from brokers.status.details import describe_application, get_queue_traits

WORK_LABELS = {
    WorkPattern.SUBSCRIBED: "Subscribed",
    WorkPattern.POLLED: "Polled",
    WorkPattern.BATCH: "Periodic batches",
    WorkPattern.LONG_JOBS: "Long jobs",
    WorkPattern.SCHEDULED: "Scheduled tasks",
    WorkPattern.INTERMITTENT: "Intermittent client",
}


def get_queue_work(snapshot: LatestSnapshot | None, slot: int) -> QueueWork:
    """Return how a queue is worked. Everything is unknown if the queue isn't in the snapshot."""
    row = snapshot.table(Kind.QUEUE).find_row(slot) if snapshot else None
    if snapshot is None or row is None:
        return QueueWork()
    detail = decode_queue_detail(snapshot.table(Kind.QUEUE).objects[row].detail)
    return get_broker_paces(snapshot.broker_id, snapshot.at_ms).get_work(slot, detail)


def describe_work(work: QueueWork) -> tuple[str, str]:
    """Return a work pattern with its pace, and its source. Both are empty if the pattern is unknown."""
    if work.pattern is None:
        return "", ""
    label = WORK_LABELS[work.pattern]
    if interval := _format_interval(work):
        label += f", {interval} each" if work.pattern is WorkPattern.LONG_JOBS else f", every {interval}"
    return label, work.library or ("set by the owner" if work.source is WorkSource.OWNER else "learned from history")


def describe_missed_pace(snapshot: LatestSnapshot, slot: int) -> str:
    """Compare a queue that is making no progress with its pace, and name the consumers that it has lost."""
    table, work = snapshot.table(Kind.QUEUE), get_queue_work(snapshot, slot)
    row = table.find_row(slot)
    if row is None:
        return ""
    parts = [_describe_pace(work)]
    if work.worked_ms is not None:
        verb = "drained" if work.pattern is WorkPattern.BATCH else "consumed"
        parts.append(f"last {verb} {_format_roughly((snapshot.at_ms - work.worked_ms) / 1000)} ago")
    text = "; ".join(filter(None, parts))
    details = [f"{text[0].upper()}{text[1:]}."] if text else []
    is_full = decode_queue_detail(table.objects[row].detail).workers_full
    if is_full and table.get_metric_values("consumers")[row] > 0:
        details.append("Celery’s scheduled tasks may be filling the prefetch limit, which blocks other tasks.")
    names = sorted(set(map(describe_application, get_queue_traits(table.objects[row]).last_consumers)))
    if names:
        shown = format_truncated_list([formats.isolate_bidi_text(name) for name in names[:3]], len(names))
        noun = "Last consumer" if table.get_metric_values("consumers")[row] == 0 else "Consumer"
        details.append(f"{pluralize(noun, len(names))}: {shown}.")
    return " ".join(details)


def _describe_pace(work: QueueWork) -> str:
    interval, usually = _format_interval(work), "expected to be" if work.is_interval_set else "usually"
    match work.pattern:
        case WorkPattern.BATCH:
            return f"{usually} drained by a batch job{f' every {interval}' if interval else ''}"
        case WorkPattern.POLLED:
            return f"{usually} polled {f'every {interval}' if interval else 'with basic.get'}"
        case WorkPattern.LONG_JOBS if interval:
            return f"a job {'is expected to take' if work.is_interval_set else 'usually takes'} {interval}"
        case _:
            # Prompt acks don't show how long messages wait in the queue.
            return "consumers usually take seconds or less per message" if work.job_s == 0 else ""


def _format_interval(work: QueueWork) -> str:
    if work.interval_s is None:
        return ""
    return formats.format_duration(work.interval_s) if work.is_interval_set else _format_roughly(work.interval_s)


def _format_roughly(seconds: float) -> str:
    step = 5 if seconds < 115 else 30 if seconds < 300 else 60 if seconds < 3300 else 600 if seconds < 36_000 else 3600
    return formats.format_duration(step * max(1, round(seconds / step)))
