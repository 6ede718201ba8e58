"""Divides a count of the whole broker among the queues that need it to explain their missing messages."""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from brokers.metrics.exits import frames as polls
from brokers.metrics.exits.routes import ExitSettings
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.rabbitmq.dead_letters.routes import Reason

# Stands for the broker's deliveries that no queue counted, such as those to a local shovel.
UNCOUNTED_OUTFLOW = "outflow"
# Given queue IDs and a time, returns the settings of those that Warren itself hasn't emptied since.
LoadSettings = Callable[[Sequence[int], int], Mapping[int, ExitSettings]]


@dataclass(slots=True)
class Claims:
    """The messages that left queues undelivered in a period, by counter, and by whether the queue's TTL explains it."""

    totals: Counter[tuple[str, bool]] = field(default_factory=Counter)
    by_queue: Counter[tuple[str, bool, int]] = field(default_factory=Counter)

    def divide(self, count: float, counter: str, slot: int, missing: float, own: ExitSettings) -> tuple[float, float]:
        """Return what is left of a count for queues like this one, and this one's share. Queues with a TTL go first."""
        has_ttl = own.ttl_s < math.inf and counter == own.get_counter(Reason.EXPIRED)
        others = {key: self.totals[counter, key] - self.by_queue[counter, key, slot] for key in (False, True)}
        rest = count if has_ttl else max(count - others[True], 0)
        return rest, rest * missing / (missing + others[has_ttl])


def find_claims(counted: Sequence[Snapshot], load_settings: LoadSettings, start_ms: int, end_ms: int) -> Claims:
    claims = Claims()
    if not (frames := polls.select_covering(counted, start_ms, end_ms)):
        return claims
    known = frames[0].table(Kind.QUEUE).slots
    slots = np.union1d(known, frames[-1].table(Kind.QUEUE).slots)
    read_last = partial(polls.read_queues, frames[-1], slots)
    # IDs only grow, and the counters of a queue that was just declared started at 0.
    is_new = slots > known.max(initial=0)
    fall = np.where(is_new, 0, polls.read_queues(frames[0], slots, TOTAL)) - np.nan_to_num(read_last(TOTAL))
    outflow = np.where(is_new, np.fmax(*map(read_last, polls.OUTFLOWS)), polls.count_outflow(frames, slots))
    exits = np.where(is_new, read_last("published"), polls.count_increase(frames, slots, "published")) + fall - outflow
    # Less can be a sampling error.
    rows = np.flatnonzero(exits > outflow / 2 + 1)
    settings = load_settings(slots[rows].tolist(), start_ms)
    for row in rows.tolist():
        if (own := settings.get(slot := int(slots[row]))) is None:
            continue
        is_emptied = fall[row] > exits[row] / 2
        # Without a length limit, only their own TTLs keep removing undelivered messages as they arrive.
        is_unlimited = min(own.max_length, own.max_bytes) == math.inf and not own.is_temporary
        # A consumer whose deliveries aren't counted, such as a local shovel, can have taken any number.
        is_counted = outflow[row] > 0 or not own.detail.last_clients
        has_ttl = own.ttl_s < math.inf or bool(is_unlimited and is_counted and not is_emptied)
        if has_ttl:
            counters = [own.get_counter(Reason.EXPIRED)]
        elif is_emptied and not own.is_temporary:
            counters = [UNCOUNTED_OUTFLOW, *map(own.get_counter, Reason)]
        else:
            continue
        for counter in counters:
            claims.totals[counter, has_ttl] += round(exits[row])
            claims.by_queue[counter, has_ttl, slot] += round(exits[row])
    return claims
