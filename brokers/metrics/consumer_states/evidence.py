"""The metrics that explain why a queue was given its consumer state, such as "stalled"."""

import math
from dataclasses import dataclass

_NAN = math.nan


@dataclass(frozen=True, slots=True)
class ConsumerStateMetrics:
    """The metrics that show whether a queue's consumers are keeping up.

    Unknown values are NaN. The `*_rate` fields are in messages per second.

    - `growth` is the change in the backlog per minute.
    - `prefetch` is the sum of the consumers' prefetch limits, or NaN if unlimited.
    - `stream_lag` is the offset lag of a stream's consumers.
    - `uncounted` is nonzero if RabbitMQ's counters miss some of the queue's traffic.
    """

    ready: float = _NAN
    unacked: float = _NAN
    held_back: float = _NAN
    consumers: float = _NAN
    prefetch: float = _NAN
    publish_rate: float = _NAN
    deliver_rate: float = _NAN
    ack_rate: float = _NAN
    redeliver_rate: float = _NAN
    growth: float = _NAN
    stream_lag: float = _NAN
    uncounted: float = _NAN
