"""What is computed of a snapshot before it is stored, from it and from what is remembered of those before it."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.lag import consumer_state_tracker, protocol_gaps, time_lag_tracker
from brokers.lag.statistics_interval import BEAT_MS
from brokers.lag.uncounted import ByProtocol
from brokers.registry.slots import Directory
from brokers.series.codec import Frame, Table
from brokers.series.metrics import Kind

logger = logging.getLogger(__name__)

Column = NDArray[np.float64]

# The moment of the last frame that this process computed, whether it was stored or not.
_computed_ms = ByBroker(lambda _: 0)


@dataclass(frozen=True, slots=True)
class TickFacts:
    """What a tick tells beside its frame.

    `live`: counters of queues are as of now (Prometheus), not sampled by the management API. `heads`: what publishers
    of oldest messages wrote into them as their time, Unix seconds by queue slot, where the tick asked for it.
    `last`: the broker's newest snapshot in the log. `protocols`: what the nodes counted of other protocols.
    """

    live: bool = True
    heads: Mapping[int, float] = field(default_factory=dict)
    last: Frame | None = None
    protocols: ByProtocol = field(default_factory=ByProtocol)


def add(broker_id: int, frame: Frame, directory: Directory, facts: TickFacts | None = None) -> Frame:
    """Return the frame with the columns that are derived at the tick: of queues, their time lag and the state of their
    consumers.

    `directory` is the broker's, with every queue of the frame in it. What can't be computed, by a fault of ours, is
    left unknown and told in the log: the figures themselves are stored all the same.
    """
    if frame.at_ms <= _computed_ms[broker_id]:
        # History was deleted from its end, or the clock was set back after a poll that was not stored.
        time_lag_tracker.forget(broker_id)
        protocol_gaps.forget(broker_id)
    _computed_ms[broker_id] = frame.at_ms
    columns: dict[str, Column] = {}
    facts = facts or TickFacts()
    last_ms = facts.last.at_ms if facts.last is not None else None
    every_ms = BEAT_MS
    try:
        frame, every_ms = protocol_gaps.before_lag(frame, directory, facts.protocols, facts.last)
        columns |= time_lag_tracker.lag_of(
            broker_id, frame, directory, live=facts.live, heads=facts.heads, last_ms=last_ms, every_ms=every_ms
        )
        frame = protocol_gaps.after_lag(frame, directory)
    except Exception:
        time_lag_tracker.forget(broker_id)
        logger.exception("Broker %s: the consumer lag could not be computed by a fault in Warren", broker_id)
    try:
        columns[consumer_state_tracker.STATE] = consumer_state_tracker.states(broker_id, frame, directory, every_ms)
    except Exception:
        logger.exception("Broker %s: consumers' states could not be computed by a fault in Warren", broker_id)
    table = frame.table(Kind.QUEUE)
    queues = Table(table.slots, {**table.columns, **columns})
    return Frame(frame.at_ms, {**frame.tables, Kind.QUEUE: queues}, frame.complete)
