"""What a tick builds upon: the snapshots before it, which this process holds where it stored them, else the log."""

from __future__ import annotations

import logging
from dataclasses import replace

from brokers.by_broker import ByBroker
from brokers.collect.answers.types import Figures, Scrape
from brokers.collect.frame import counters
from brokers.collect.frame.counter_source import Base, Tallies
from brokers.series import store
from brokers.series.codec import CorruptSnapshotError, Frame

logger = logging.getLogger(__name__)

# The frames that this process stored last, by snapshot id: the next tick's base, mostly.
_frames: ByBroker[tuple[int, Frame]] = ByBroker()
# What the nodes of clusters had counted then.
_tallies = ByBroker(lambda _: Tallies())
# What the management API last told of queues, where a node's Prometheus is not there.
_lists: ByBroker[tuple[int, Figures]] = ByBroker()


def base_of(broker_id: int, complete_id: int | None, stored_parts: bytes | memoryview) -> Base:
    """Return the base of a tick: `complete_id` is the last complete snapshot, `stored_parts` what its parts counted."""
    newest = store.latest_id(broker_id)
    last = _load(broker_id, newest)
    base = last if newest == complete_id else _load(broker_id, complete_id)
    return Base(base, counters.decode(stored_parts) if base else None, last, _tallies[broker_id])


def hold(broker_id: int, snapshot_id: int, frame: Frame, tallies: Tallies) -> None:
    """Keep what was stored for the next tick."""
    _frames[broker_id], _tallies[broker_id] = (snapshot_id, frame), tallies


def with_list(broker_id: int, answers: Scrape, holds_ms: int) -> Scrape:
    """Return the answers with the last list of queues, where it was not read now and is no older than `holds_ms`."""
    if not answers.partial:
        _lists.forget(broker_id)
        return answers
    if answers.queues is not None:
        _lists[broker_id] = answers.at_ms, answers.queues
        return answers
    at_ms, listed = _lists.get(broker_id, (0, None))
    return replace(answers, listed=listed if 0 <= answers.at_ms - at_ms <= holds_ms else None)


def _load(broker_id: int, snapshot_id: int | None) -> Frame | None:
    if snapshot_id is None:
        return None
    cached = _frames.get(broker_id)
    if cached and cached[0] == snapshot_id:
        return cached[1]
    try:
        return store.load(snapshot_id)
    except CorruptSnapshotError:
        logger.warning("Snapshot %s of broker %s is unreadable, so counters restart", snapshot_id, broker_id)
        return None
