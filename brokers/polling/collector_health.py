"""Polling statistics for the collector health page."""

from dataclasses import dataclass

from brokers.polling.models import PollState
from brokers.polling.pacing import last_readings
from brokers.polling.pacing.last_readings import LastFetches
from brokers.polling.responses.costs import PollCosts, decode_costs


@dataclass(frozen=True, slots=True)
class CollectorHealth:
    """One broker's polling statistics for the collector health page.

    - `share`: the estimated fraction of one broker CPU that polling uses, from 0 to 1.
    - `readings`: when each group of metrics was last fetched.
    - `unknown`: why each unavailable metric is missing, keyed by names such as `queue.ready`.
    """

    tick: PollCosts
    definitions: PollCosts
    cadence_ms: int
    share: float
    readings: LastFetches
    definitions_error: str
    unknown: dict[str, str]


def build_collector_health(poll: PollState, asked_cadence_s: int) -> CollectorHealth:
    cadence_ms = max(poll.cadence_ms, asked_cadence_s * 1000)
    tick = decode_costs(poll.measures)
    definitions = decode_costs(poll.definitions_measures)
    readings = last_readings.decode_last_fetches(poll.pace)
    return CollectorHealth(
        tick=tick,
        definitions=definitions,
        cadence_ms=cadence_ms,
        share=readings.share,
        readings=readings,
        definitions_error=poll.definitions_error,
        unknown=dict(poll.unknown),
    )
