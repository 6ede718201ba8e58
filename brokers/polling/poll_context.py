"""The state shared by the steps of one poll."""

import time
from dataclasses import dataclass, field

from brokers.core import clock
from brokers.polling.claims import POLL_SPAN_MS, extend_claim
from brokers.polling.fetching.capabilities import CapabilityCheck
from brokers.polling.fetching.capability_cache import CachedCapabilities
from brokers.polling.pacing.definitions_refresh import RefreshUrgency
from brokers.polling.pacing.last_readings import LastFetches, decode_last_fetches, update_last_fetches
from brokers.polling.pacing.plan import PollPlan
from brokers.polling.pacing.poll_schedule import Tier, compute_poll_interval_multiplier
from brokers.polling.responses import streams
from brokers.polling.responses.costs import PollCosts, RequestCost
from brokers.polling.snapshot.build import BuiltSnapshot
from brokers.polling.snapshot.counter_source import NodeCounters
from brokers.polling.snapshot.labels import count_polled_objects, get_label_cache
from brokers.registry.models import Broker

# The claim is not extended after steps that finish within this time.
_QUICK_MS = 2000


class ClaimLostError(Exception):
    """This worker's claim on the broker expired or was revoked during the poll."""


@dataclass(slots=True)
class PollContext:
    broker: Broker
    token: str
    began_ms: int
    cpu_started: float
    # When the claim was last extended.
    held_ms: int = 0
    calls: list[RequestCost] = field(default_factory=list)
    cpu_elsewhere_s: float = 0.0
    check: CapabilityCheck | None = None
    plan: PollPlan | None = None
    due: frozenset[Tier] = frozenset()
    # True if all counters were reported, so this poll can be a baseline for counter totals.
    counted: bool = False
    # The capabilities updated with this poll's responses. None if there were no responses.
    capabilities: CachedCapabilities | None = None
    # The reason why each unavailable metric is unknown, by `kind.metric`.
    unknown: dict[str, str] = field(default_factory=dict)
    fresh_names: bool = False
    # Each node's current per-object counters.
    tallies: NodeCounters = field(default_factory=NodeCounters)
    # Set if the definitions seem to have changed, for example because a node left or returned.
    refresh: RefreshUrgency = RefreshUrgency.NONE
    # True if consumer counts changed, so the prefetch limits in the definitions are out of date.
    consumers_changed: bool = False

    @property
    def configured_interval_ms(self) -> int:
        return self.broker.cadence_s * 1000

    @property
    def interval_multiplier(self) -> float:
        """The factor applied to poll intervals to meet the broker's CPU and bandwidth limits."""
        return compute_poll_interval_multiplier(self.broker.budget_percent, self.broker.budget_kb_s)

    @property
    def previous_fetch_times(self) -> LastFetches:
        """When each group of metrics was last fetched before this poll."""
        return decode_last_fetches(self.broker.poll_state.pace)

    @property
    def effective_interval_ms(self) -> int:
        """The poll interval after adjusting for the broker's size."""
        return self.plan.every_ms[Tier.DEPTH] if self.plan else self.configured_interval_ms

    def get_updated_fetch_times(self, channels: float) -> LastFetches:
        """Return the fetch times including this poll's. If the count `channels` is NaN, the previous one is kept."""
        if self.plan is None:
            return self.previous_fetch_times
        return update_last_fetches(self.plan, self.previous_fetch_times, self.due, self.calls, self.began_ms, channels)

    @property
    def has_streams(self) -> bool | None:
        """Whether the broker has any streams, or None if unknown."""
        return streams.decode_stream_consumers(self.broker.poll_state.stream_readers).streams

    @property
    def object_count(self) -> int:
        """The larger of the queue and exchange counts."""
        return count_polled_objects(get_label_cache(self.broker.id).directory)

    def renew_claim_if_needed(self) -> None:
        """Extend the claim if the poll is taking a long time. Raises `ClaimLostError`."""
        if clock.now_ms() - self.held_ms > _QUICK_MS:
            self.renew_claim()

    def renew_claim(self, span_ms: int = 0) -> None:
        """Extend the claim by the normal poll duration plus `span_ms`. Raises `ClaimLostError`."""
        if not extend_claim(self.broker.id, self.token, clock.now_ms(), POLL_SPAN_MS + span_ms):
            raise ClaimLostError
        self.held_ms = clock.now_ms()

    def summarize_poll_costs(self, built: BuiltSnapshot | None, answer_to_row_ms: int | None) -> PollCosts:
        """Return the request statistics and CPU time of the poll so far. `built` is None if the poll failed."""
        rows = {str(kind): len(table.slots) for kind, table in built.frame.tables.items()} if built else {}
        return PollCosts(
            plan=self.plan.details if self.plan else (),
            calls=tuple(self.calls),
            began_ms=self.began_ms,
            cpu_s=time.thread_time() - self.cpu_started + self.cpu_elsewhere_s,
            answer_to_row_ms=answer_to_row_ms,
            rows=rows,
            complete=built.frame.complete if built else False,
            broker_revision=self.broker.revision,
        )
