"""Adds consumer lag, consumer states and failure states to a snapshot before it is stored."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.jobs.periodic.parts import run_part
from brokers.metrics.consumer_states import tracker
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.streams.columns import (
    StoppedReading,
    add_unread_messages,
    correct_consumer_states,
    find_listed_lags,
    find_stopped_readings,
)
from brokers.metrics.consumer_states.streams.positions import StreamPositions
from brokers.metrics.counters import protocol_gaps
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.counters.uncounted import OtherProtocolCounts
from brokers.metrics.exits.columns import compute_failure_columns
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.lag import time_lag_tracker
from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.collected import COLLECTED
from brokers.metrics.series.metrics import Kind
from brokers.registry.slots import ObjectIndex

LAG_PART = "Consumer lag calculation"
STATES_PART = "Consumer state calculation"
FAILURES_PART = "Failure state calculation"

Column = NDArray[np.float64]

# The time of the last snapshot that this process handled, whether or not it was stored.
_computed_ms = BrokerCache(lambda _: 0)


@dataclass(frozen=True, slots=True)
class PollInputs:
    """Extra data from a poll that is needed to compute consumer lag and consumer states.

    - `live` is true if the queue counters are real-time values from Prometheus, and false if they are periodic samples
      from the management API.
    - `heads` holds the timestamp of each queue's oldest message in Unix seconds, if timestamps were fetched.
    - `last` is the most recently stored snapshot.
    - `protocols` holds the message counts for protocols other than AMQP 0-9-1.
    """

    live: bool = True
    heads: Mapping[int, float] = field(default_factory=dict)
    last: Snapshot | None = None
    protocols: OtherProtocolCounts = field(default_factory=OtherProtocolCounts)
    stream_positions: Mapping[int, StreamPositions] = field(default_factory=dict)


class _Lag(NamedTuple):
    # Without the counters that turned out to be incomplete.
    snapshot: Snapshot
    columns: dict[str, Column]
    stopped: list[StoppedReading]
    # The broker's statistics interval.
    every_ms: int


def add_derived_columns(
    broker_id: int, snapshot: Snapshot, directory: ObjectIndex, facts: PollInputs | None = None
) -> Snapshot:
    """Return the snapshot with consumer lag, consumer state and failure columns added to its queue table.

    `directory` must contain every queue in the snapshot. A step that fails is reported and its columns are left out,
    so that the rest of the snapshot can still be stored.
    """
    if snapshot.at_ms <= _computed_ms[broker_id]:
        # Recent history was deleted, or the clock was set back after a poll that was not stored.
        time_lag_tracker.reset_tracker(broker_id)
        protocol_gaps.reset_tracker(broker_id)
    _computed_ms[broker_id] = snapshot.at_ms
    facts = facts or PollInputs()
    lag = run_part(LAG_PART, broker_id, partial(_compute_lag, broker_id, snapshot, directory, facts), default=None)
    if lag is None:
        time_lag_tracker.reset_tracker(broker_id)
        lag = _Lag(snapshot, columns={}, stopped=[], every_ms=BEAT_MS)
    snapshot = lag.snapshot
    add_states = partial(_add_consumer_states, broker_id, lag, directory, facts.last)
    columns = run_part(STATES_PART, broker_id, add_states, default=lag.columns)
    compute_failures = partial(compute_failure_columns, snapshot, directory, facts.last)
    failures: dict[str, Column] = run_part(FAILURES_PART, broker_id, compute_failures, default={})
    columns |= failures
    _mark_lag_in_loops(columns)
    return snapshot.with_columns(Kind.QUEUE, columns)


def _compute_lag(broker_id: int, snapshot: Snapshot, directory: ObjectIndex, facts: PollInputs) -> _Lag:
    snapshot, every_ms = protocol_gaps.discard_incomplete_outflow_counters(
        snapshot, directory, facts.protocols, facts.last
    )
    stopped = find_stopped_readings(snapshot, facts.last, facts.stream_positions)
    listed = find_listed_lags(snapshot, facts.stream_positions, is_exported=facts.live)
    snapshot = add_unread_messages(snapshot, listed, stopped)
    last_ms = facts.last.at_ms if facts.last is not None else None
    columns = time_lag_tracker.compute_lag_columns(
        broker_id, snapshot, directory, live=facts.live, heads=facts.heads, last_ms=last_ms, every_ms=every_ms
    )
    return _Lag(
        protocol_gaps.discard_incomplete_publish_counters(snapshot, directory), dict(columns), stopped, every_ms
    )


def _add_consumer_states(broker_id: int, lag: _Lag, directory: ObjectIndex, last: Snapshot | None) -> dict[str, Column]:
    states = tracker.compute_consumer_states(
        broker_id, lag.snapshot, directory, lag.every_ms, _list_collected_queues(last)
    )
    tentative = tracker.get_tentative_flags(broker_id, lag.snapshot.table(Kind.QUEUE).slots)
    columns = lag.columns | {tracker.STATE: states, tracker.TENTATIVE: tentative}
    correct_consumer_states(columns, lag.stopped, tracker.get_work_hints(broker_id))
    return columns


def _list_collected_queues(last: Snapshot | None) -> list[int]:
    """Return the IDs of the collected queues on which no application is working."""
    if last is None or COLLECTED not in last.table(Kind.QUEUE).columns:
        return []
    table = last.table(Kind.QUEUE)
    is_idle = table.column(tracker.STATE) == ConsumerState.IDLE
    slots: list[int] = table.slots[(table.column(COLLECTED) >= 0) & is_idle].tolist()
    return slots


def _mark_lag_in_loops(columns: dict[str, Column]) -> None:
    """Mark the lag as a lower bound during a redelivery loop, because newer messages overtake the looping one."""
    if "failure_state" in columns and "lag_source" in columns:
        source = columns["lag_source"]
        is_counted = (source == LagSource.COUNTERS) | (source == LagSource.ABOUT)
        loops = columns["failure_state"] == FailureState.REDELIVERY_LOOP
        columns["lag_source"] = np.where(loops & is_counted, float(LagSource.AT_LEAST), source)
