"""Finds when a queue entered its consumer state. A detector reports the state only once it has lasted."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import batched

import numpy as np
from msgspec.structs import replace

from brokers.core.arrays import Floats
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.detection.detector import Context
from brokers.detection.expectations.standing import find_first_poll_ms
from brokers.findings.finding import Finding
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.registry.slots import BATCH

# How far back to look, and in which steps. Most states are found in the first, which has every poll.
_SEARCHES = ((10 * MINUTE_MS, 1), (DAY_MS, MINUTE_MS))
_METRICS = ("consumer_state", "consumers", "ready")
# A backlog is rising if it is higher than this many samples ago.
_RISE_SAMPLES = 6


def add_onsets(context: Context, findings: Sequence[Finding], states: Mapping[str, ConsumerState]) -> list[Finding]:
    """Set each finding's onset. `states` has the state of each code. The history is read only for new findings."""
    onsets = {(one.slot, one.code): (one.onset_ms, one.began_before) for one in context.previous if one.onset_ms}
    new = {one.slot: one.code for one in findings if one.slot is not None and (one.slot, one.code) not in onsets}
    for slots in batched(sorted(new), BATCH, strict=False):
        for slot, onset_ms, began_before in _iter_onsets(context, {slot: states[new[slot]] for slot in slots}):
            onsets[slot, new[slot]] = onset_ms, began_before
    found = ((one, *onsets.get((one.slot, one.code), (context.snapshot.at_ms, False))) for one in findings)
    return [replace(one, onset_ms=onset_ms, began_before=began_before) for one, onset_ms, began_before in found]


def _iter_onsets(context: Context, states: Mapping[int, ConsumerState]) -> Iterator[tuple[int, int, bool]]:
    """Yield a queue's ID, its onset, and whether it may be earlier. A later result for a queue replaces the first."""
    end_ms = context.snapshot.at_ms
    first_poll_ms = find_first_poll_ms(context.broker.pk) or end_ms
    table = context.snapshot.table(Kind.QUEUE)
    slots = sorted(states)
    for span_ms, step_ms in _SEARCHES:
        start_ms = end_ms - span_ms
        history = read_metrics_by_object(
            context.broker.pk, Kind.QUEUE, slots, _METRICS, start_ms, end_ms + 1, step_ms=step_ms
        )
        older = []
        for index, slot in enumerate(slots):
            found = find_state_start(states[slot], *(history.values[name][index] for name in _METRICS))
            row = table.find_row(slot)
            if found is None or row is None:
                continue
            place, is_first = found
            first_seen_ms = table.objects[row].first_seen_ms
            is_new_queue = first_seen_ms > max(first_poll_ms, start_ms)
            yield slot, min(int(history.times_ms[place]), end_ms), is_first and not is_new_queue
            if is_first and first_seen_ms < start_ms:
                older.append(slot)
        if not (slots := older):
            return


def find_state_start(state: float, states: Floats, consumers: Floats, ready: Floats) -> tuple[int, bool] | None:
    """Return the first sample of the current state, and whether no other state precedes it. Gaps don't count."""
    if state == ConsumerState.STOPPED:
        # A queue has no state in its first polls.
        counted = np.where((consumers == 0) & (ready > 0), ConsumerState.STOPPED, ConsumerState.IDLE)
        states = np.where(np.isnan(states) & ~np.isnan(consumers + ready), counted, states)
    if state == ConsumerState.FALLING_BEHIND:
        # A rising backlog can have other states, such as stalled between two batches, or limited by prefetch.
        earlier = np.pad(np.nan_to_num(ready), (_RISE_SAMPLES, 0))[: len(ready)]
        states = np.where((ready > earlier) & (consumers != 0), state, states)
    known = np.flatnonzero(~np.isnan(states))
    if not len(known) or states[known[-1]] != state:
        return None
    others = known[states[known] != state]
    if not len(others):
        return int(known[0]), True
    place = int(known[known > others[-1]][0])
    # The state changes a little after the last consumer has left.
    needed = np.flatnonzero((consumers[:place] > 0) | (ready[:place] == 0))
    if state == ConsumerState.STOPPED and len(needed) and consumers[needed[-1]] > 0:
        place = int(needed[-1]) + 1
    return place, False
