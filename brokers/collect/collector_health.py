"""What collecting from a broker takes, as the collector's page tells it."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.collect.answers.costs import TickMeasures, decode
from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.last_readings import LastReadings


@dataclass(frozen=True, slots=True)
class CollectorHealth:
    """What the collector-health page shows of one broker.

    `share` is the part of one CPU (0 to 1) that polling takes the broker, as its size and the schedule tell. `readings`
    says what was read when, `unknown` by `kind.metric` why a figure can't be had.
    """

    tick: TickMeasures
    definitions: TickMeasures
    cadence_ms: int
    share: float
    readings: LastReadings
    definitions_error: str
    unknown: dict[str, str]


def health_of(poll: PollState, asked_cadence_s: int) -> CollectorHealth:
    """Return the health of collecting from one broker."""
    cadence_ms = max(poll.cadence_ms, asked_cadence_s * 1000)
    tick = decode(poll.measures)
    definitions = decode(poll.definitions_measures)
    readings = last_readings.decode(poll.pace)
    return CollectorHealth(
        tick=tick,
        definitions=definitions,
        cadence_ms=cadence_ms,
        share=readings.share,
        readings=readings,
        definitions_error=poll.definitions_error,
        unknown=dict(poll.unknown),
    )
