"""Reports streams whose consumers are stuck, missing or falling behind. A super stream has one finding."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import numpy as np

from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.findings import require_poll_part
from brokers.detection.clients.reading import quote_names
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.findings.finding import Finding
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.streams.positions import MISSING_MS
from brokers.metrics.current_values import flag_streams
from brokers.metrics.derived_columns import STATES_PART
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.streams import StreamReaderSummary
from brokers.status.details import get_queue_traits
from brokers.status.streams import (
    ReaderLag,
    ReaderStatus,
    find_partition_rows,
    list_reader_lags,
    load_stream_summary,
)

_NAMED: Final = 3
# A lag that is known only from listings takes three minutes to confirm, which replaces the notification delay.
_RISING_MS: Final = 170_000
_RETENTION: Final = "before retention removes the unread messages."
# The code, title and advice.
_TEXTS: Final = {
    ConsumerState.FALLING_BEHIND: (
        Code.FALLING_BEHIND,
        "Falling behind",
        "Find out what is slowing the consumer down. Consumers of a stream share the work only through partitions.",
    ),
    ConsumerState.STALLED: (
        Code.STALLED,
        "Stream consumer stuck",
        f"Check the consumer’s logs and dependencies, and restart it {_RETENTION}",
    ),
    ConsumerState.STOPPED: (
        Code.NO_CONSUMER,
        "Stream consumer missing",
        f"Check the consumer’s logs, and have it resume from its stored offset {_RETENTION}",
    ),
}


def detect_unread_streams(context: Context) -> Result:
    require_poll_part(context, STATES_PART)
    snapshot = context.snapshot
    table = snapshot.table(Kind.QUEUE)
    is_unhealthy = np.isin(table.get_metric_values("consumer_state"), list(_TEXTS))
    is_unhealthy &= table.get_metric_values("tentative") != 1
    unhealthy: dict[ProblemIdentity, list[int]] = defaultdict(list)
    for row in np.flatnonzero(is_unhealthy & (flag_streams(snapshot) > 0)).tolist() if is_unhealthy.any() else ():
        unhealthy[_identify(snapshot, row)].append(row)
    if not unhealthy and not context.previous:
        return Result()
    summary = load_stream_summary(context.broker.pk)
    result = Result([_build_finding(snapshot, summary, identity, rows) for identity, rows in unhealthy.items()])
    ended = {finding.get_identity(context.broker.pk) for finding in context.previous} - unhealthy.keys()
    for slot, stream in summary.positions.items():
        place = table.find_row(slot) if stream.ending else None
        if place is not None and _identify(snapshot, place) in ended:
            result.endings[_identify(snapshot, place)] = stream.ending
    return result


def _identify(snapshot: LatestSnapshot, row: int) -> ProblemIdentity:
    stream = snapshot.table(Kind.QUEUE).objects[row]
    super_stream = get_queue_traits(stream).super_stream
    kind = Kind.EXCHANGE if super_stream else Kind.QUEUE
    return ProblemIdentity(snapshot.broker_id, kind.value, stream.vhost, super_stream or stream.name, BACKLOG)


def _build_finding(
    snapshot: LatestSnapshot, summary: StreamReaderSummary, identity: ProblemIdentity, rows: Sequence[int]
) -> Finding:
    table = snapshot.table(Kind.QUEUE)
    state = ConsumerState(int(table.get_metric_values("consumer_state")[rows].max()))
    code, title, advice = _TEXTS[state]
    partitions = find_partition_rows(snapshot, identity.vhost, identity.name) if identity.kind == Kind.EXCHANGE else []
    readers = list_reader_lags(snapshot, summary, partitions or rows)
    stopped = [one for one in readers if one.status is not ReaderStatus.CONNECTED]
    if stopped:
        messages = max(one.behind or 0 for one in stopped)
        detail = " ".join(map(_describe_stopped_reader, stopped[:_NAMED]))
    else:
        messages = int(np.nansum(table.get_metric_values("stream_lag")[partitions or rows]))
        name = f", {quote_names([readers[0].name])}," if readers and readers[0].name and readers[0].behind else ""
        bound = "at least " if readers and readers[0].at_least else ""
        lag = f"{bound}{format_quantity(messages, 'message')} behind" if messages else "behind"
        is_slow = state is ConsumerState.FALLING_BEHIND
        detail = f"The slowest consumer{name} is {lag}, and the gap is growing." if is_slow else "A consumer has left."
    if partitions:
        detail += f" This affects {len(rows):,} of the super stream’s {format_quantity(len(partitions), 'partition')}."
    since_ms = min((one.since_ms for one in stopped if one.since_ms), default=None)
    has_lasted = snapshot.at_ms - since_ms >= MISSING_MS if since_ms else _has_kept_rising(snapshot, summary, rows)
    return Finding(
        code=code.value,
        kind=identity.kind,
        vhost=identity.vhost,
        name=identity.name,
        severity=Severity.WARNING,
        title=title,
        detail=detail,
        advice=advice,
        since_ms=since_ms,
        delay_ms=0 if has_lasted else None,
        messages=messages or None,
        level=float(len(stopped)) if stopped else None,
        unit="stopped consumers" if stopped else "",
        queues=tuple((identity.vhost, table.objects[row].name) for row in rows) if partitions else (),
    )


def _has_kept_rising(snapshot: LatestSnapshot, summary: StreamReaderSummary, rows: Sequence[int]) -> bool:
    slots = summary.positions.keys() & snapshot.table(Kind.QUEUE).slots[rows].tolist()
    consumers = (one for slot in slots for one in summary.positions[slot].connected)
    return any(0 < one.rising_ms <= snapshot.at_ms - _RISING_MS for one in consumers)


def _describe_stopped_reader(reader: ReaderLag) -> str:
    subject = f"The consumer {quote_names([reader.name])}" if reader.name else "An unnamed consumer"
    verb = "is stuck" if reader.status is ReaderStatus.STUCK else "left"
    offset = "" if reader.offset is None else f" near offset {reader.offset:,}"
    unread = format_quantity(reader.behind or 0, "unread message")
    lag = f", with {'at least' if reader.at_least else 'about'} {unread}" if reader.behind else ""
    return f"{subject} {verb}{offset}{lag}."


DETECTOR = Detector(name="streams", label="Stream consumer check", detect=detect_unread_streams)
