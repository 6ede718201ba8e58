"""Corrects the lag and the consumer state of streams whose consumers are slow, stuck or missing."""

from collections.abc import Mapping
from typing import Final, NamedTuple

import numpy as np

from brokers.core.arrays import Floats
from brokers.core.clock import MINUTE_MS
from brokers.metrics.consumer_states.pace import get_declared_pauses
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.streams.positions import MISSING_MS, Position, StreamPositions
from brokers.metrics.consumer_states.work_hints import WorkHints
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind

_OUTDATED_MS: Final = 15 * MINUTE_MS


class StoppedReading(NamedTuple):
    """A stream that is not being read. `lag` is NaN if the poll has no counters."""

    row: int
    lag: float
    state: ConsumerState
    is_confirmed: bool
    pause_s: float = 0


def find_stopped_readings(
    snapshot: Snapshot, last: Snapshot | None, streams: Mapping[int, StreamPositions]
) -> list[StoppedReading]:
    if not streams:
        return []
    table = snapshot.table(Kind.QUEUE)
    rows = np.flatnonzero(np.isin(table.slots, list(streams)))
    slots = table.slots[rows]
    previous = (last or snapshot).table(Kind.QUEUE)
    last_lag, last_state, last_tentative = (
        get_metric_values_for_objects(previous, slots, name) for name in ("stream_lag", "consumer_state", "tentative")
    )
    # A consumer that dies while it is falling behind must not resolve that problem.
    was_problem = (last_state >= ConsumerState.FALLING_BEHIND) & (last_tentative == 0)
    consumer_counts = table.column("consumers")[rows].tolist()
    publish_counts = table.column("published")[rows].tolist()
    found = []
    for index, row in enumerate(rows.tolist()):
        stream = streams[int(slots[index])]
        consumers = consumer_counts[index]
        published = publish_counts[index]
        is_confirmed = bool(was_problem[index])
        # Until the next listing, only the consumer count shows that a consumer has left or returned.
        has_left = consumers == 0 or (is_confirmed and consumers < len(stream.connected))
        has_left |= np.isnan(consumers) and last_state[index] == ConsumerState.STOPPED and _is_older(stream, last)
        missing = () if consumers > len(stream.connected) and not is_confirmed else stream.missing
        end = max(stream.published, published)
        missing = tuple(one for one in missing if one.has_unread_messages(end) or _is_recent(one, snapshot))
        stuck = stream.stuck
        if missing or stuck:
            lag = max(one.count_unread(end) for one in (*missing, *stuck))
            known_ms = snapshot.at_ms if consumers <= len(stream.connected) else stream.read_ms
            is_confirmed |= bool(stuck) or any(known_ms - one.left_ms >= MISSING_MS for one in missing)
            state = ConsumerState.STALLED if stuck else ConsumerState.STOPPED
            pause_s = (snapshot.at_ms - min(one.left_ms or one.waiting_ms for one in stuck or missing)) / 1000
            found.append(StoppedReading(row, np.nan if np.isnan(published) else lag, state, is_confirmed, pause_s))
        elif has_left and stream.followers and (is_confirmed or end > stream.published):
            found.append(StoppedReading(row, last_lag[index] or np.nan, ConsumerState.STOPPED, is_confirmed))
    return found


def _is_recent(missing: Position, snapshot: Snapshot) -> bool:
    return snapshot.at_ms - missing.left_ms < 30_000


def _is_older(stream: StreamPositions, last: Snapshot | None) -> bool:
    return last is not None and stream.read_ms < last.at_ms


def find_listed_lags(
    snapshot: Snapshot, streams: Mapping[int, StreamPositions], *, is_exported: bool
) -> dict[int, float]:
    """Return each stream's lag at the last listing of its consumers, by row.

    If `is_exported`, Prometheus has a newer lag for the consumers that have an offset.
    """
    if not streams:
        return {}
    table = snapshot.table(Kind.QUEUE)
    rows = np.flatnonzero(np.isin(table.slots, list(streams)) & (table.column("consumers") != 0))
    lags: dict[int, float] = {}
    for row, slot in zip(rows.tolist(), table.slots[rows].tolist(), strict=True):
        stream = streams[slot]
        if not stream.connected or snapshot.at_ms - stream.read_ms > _OUTDATED_MS:
            continue
        slowest = max(stream.connected, key=lambda one: (one.lag or 0, one.lag is None, one.offset is not None))
        if slowest.lag is not None and not (is_exported and slowest.offset is not None):
            lags[row] = slowest.lag
    return lags


def add_unread_messages(snapshot: Snapshot, listed: Mapping[int, float], readings: list[StoppedReading]) -> Snapshot:
    """Return the snapshot with a `stream_lag` that includes the consumers that Prometheus doesn't report."""
    known = [*listed.items(), *((one.row, one.lag) for one in readings if not np.isnan(one.lag))]
    if not known:
        return snapshot
    lag = snapshot.table(Kind.QUEUE).column("stream_lag").copy()
    for row, messages in known:
        reported: float = lag[row]
        lag[row] = np.fmax(reported, messages)
    return snapshot.with_columns(Kind.QUEUE, {"stream_lag": lag})


def correct_consumer_states(columns: dict[str, Floats], readings: list[StoppedReading], hints: WorkHints) -> None:
    if not readings:
        return
    states = columns["consumer_state"] = columns["consumer_state"].copy()
    absence_s, job_s = get_declared_pauses(hints)
    for reading in readings:
        allowed_s = job_s if reading.state is ConsumerState.STALLED else absence_s
        is_expected = reading.pause_s < allowed_s[reading.row]
        states[reading.row] = ConsumerState.OK if is_expected else reading.state
        columns["tentative"][reading.row] = not (is_expected or reading.is_confirmed)
