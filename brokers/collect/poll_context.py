"""What one poll gathers on its way from step to step."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from brokers.collect.answers import streams
from brokers.collect.answers.costs import CallMeasure, TickMeasures
from brokers.collect.asking.capabilities import CapabilityCheck
from brokers.collect.asking.capability_cache import CachedCapabilities
from brokers.collect.claims import TICK_SPAN_MS, extend
from brokers.collect.frame.build import BuiltSnapshot
from brokers.collect.frame.counter_source import Tallies
from brokers.collect.frame.labels import cache_of, objects_in
from brokers.collect.pacing.definitions_refresh import RefreshUrgency
from brokers.collect.pacing.last_readings import LastReadings, after, decode
from brokers.collect.pacing.plan import PollPlan
from brokers.collect.pacing.poll_schedule import Tier, stretch
from brokers.leases import now_ms
from brokers.registry.models import Broker

# Steps that took less need no longer claim.
_QUICK_MS = 2000


class LostError(Exception):
    """The claim does not hold any more."""


@dataclass(slots=True)
class PollContext:
    """One poll of a broker."""

    broker: Broker
    token: str
    began_ms: int
    cpu_started: float
    # When the claim was extended last.
    held_ms: int = 0
    calls: list[CallMeasure] = field(default_factory=list)
    cpu_elsewhere_s: float = 0.0
    check: CapabilityCheck | None = None
    plan: PollPlan | None = None
    due: frozenset[Tier] = frozenset()
    # All that is counted was told: sums of counters can stand on this tick.
    counted: bool = False
    # What is known of the broker after its answers; None where there were none.
    capabilities: CachedCapabilities | None = None
    # Why figures can't be had now, by `kind.metric`.
    unknown: dict[str, str] = field(default_factory=dict)
    fresh_names: bool = False
    # What the nodes had counted of each object by now.
    tallies: Tallies = field(default_factory=Tallies)
    # A node went or came back, or the like: the definitions are other ones.
    refresh: RefreshUrgency = RefreshUrgency.NONE
    # Consumers came or went: what they may hold is told by the definitions.
    consumers_changed: bool = False

    @property
    def interval_ms(self) -> int:
        """How often the broker is to be polled, as it was set."""
        return self.broker.cadence_s * 1000

    @property
    def factor(self) -> float:
        """By how much its budget makes intervals longer."""
        return stretch(self.broker.budget_percent, self.broker.budget_kb_s)

    @property
    def last(self) -> LastReadings:
        """What was read of the broker when, before this poll."""
        return decode(self.broker.poll_state.pace)

    @property
    def depth_every_ms(self) -> int:
        """How often the broker is polled, by its settings and its size."""
        return self.plan.every_ms[Tier.DEPTH] if self.plan else self.interval_ms

    def readings(self, channels: float) -> LastReadings:
        """Return what was read when, this poll included; `channels` NaN: they were not counted in it."""
        return after(self.plan, self.last, self.due, self.calls, self.began_ms, channels) if self.plan else self.last

    @property
    def streams(self) -> bool | None:
        """Whether anybody reads a stream by the stream protocol; None where that is not known."""
        return streams.decode(self.broker.poll_state.stream_readers).streams

    @property
    def objects(self) -> int:
        """How many queues or exchanges are there, whichever are more."""
        return objects_in(cache_of(self.broker.id).directory)

    def go_on(self) -> None:
        """Give the next step as much time as the first one had, where this machine is slow. Raises LostError."""
        if now_ms() - self.held_ms > _QUICK_MS:
            self.hold()

    def hold(self, span_ms: int = 0) -> None:
        """Keep the claim for so much longer than a poll takes. Raises LostError."""
        if not extend(self.broker.id, self.token, now_ms(), TICK_SPAN_MS + span_ms):
            raise LostError
        self.held_ms = now_ms()

    def measured(self, built: BuiltSnapshot | None, answer_to_row_ms: int | None) -> TickMeasures:
        """Return what the poll cost up to now; `built` None: it brought nothing."""
        rows = {str(kind): len(table.slots) for kind, table in built.frame.tables.items()} if built else {}
        return TickMeasures(
            plan=self.plan.sentences if self.plan else (),
            calls=tuple(self.calls),
            began_ms=self.began_ms,
            cpu_s=time.thread_time() - self.cpu_started + self.cpu_elsewhere_s,
            answer_to_row_ms=answer_to_row_ms,
            rows=rows,
            complete=built.frame.complete if built else False,
        )
