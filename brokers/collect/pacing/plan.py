"""What is asked of a broker, how, and how often: chosen from what it can do and from its size. Pure.

Prometheus first: `/metrics/detailed` costs the broker about a seventieth of `/api/queues` at 10,000 queues
[measured on 3.10.8]. What is asked stands in *tiers*, each with an interval of its own from `poll_schedule`. What can't
be had is named with its reason, metric by metric.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from brokers.collect.frame.counter_source import CounterSource
from brokers.collect.pacing.poll_schedule import Tier, schedule
from brokers.collect.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS
from brokers.rabbitmq.identity import NOBODY, Identity

# Families of `/metrics/detailed` by tier. One that a version does not know adds nothing to its answer [measured: 3.10].
_FAMILIES: Mapping[Tier, tuple[str, ...]] = {
    # Names of vhosts take 5 µs each [measured on 4.0], and show when one was deleted.
    Tier.DEPTH: ("queue_coarse_metrics", "vhost_status"),
    # Its answer has the same consumers as `queue_metrics`, at a third of the cost [measured on 3.10 and 4.3].
    Tier.CONSUMERS: ("queue_consumer_count",),
    Tier.DETAILS: ("queue_metrics",),
    Tier.CHANNELS: ("channel_metrics", "stream_consumer_metrics"),
}
# Since 4.0, and beside them `/metrics` itself, which alone has the global counters.
_COUNTER_FAMILIES = ("queue_delivery_metrics", "queue_exchange_metrics", "exchange_metrics")


class CountedBy(StrEnum):
    """Who counts; see brokers.collect.frame.counters."""

    PROMETHEUS = "prometheus"
    MIXED = "prometheus and management"
    MANAGEMENT = "management"


@dataclass(frozen=True, slots=True)
class Abilities:
    """What a broker can be asked, as far as the plan needs it.

    `prometheus` has the address of each node's Prometheus endpoint by node name, `prometheus_missing` says why there is
    none. `counts` is False where the broker was set not to count messages (management rates mode none), `statistics`
    where it keeps none for the management API.
    """

    version: str
    prometheus: Mapping[str, str]
    prometheus_missing: str = ""
    counters_exposed: bool = False
    counts: bool = True
    statistics: bool = True
    # Why what has no count yet is not known to have none; empty where `counts`.
    counts_missing: str = ""
    remarks: tuple[str, ...] = ()
    # Calls of the management API that were refused or are not known there, with the reason, by the call's path.
    refused: Mapping[str, str] = field(default_factory=dict)
    # Nodes that run and whose Prometheus is not there for us, with the reason.
    unexposed: Mapping[str, str] = field(default_factory=dict)
    # The node whose address a person entered: a Prometheus of another cluster is not believed.
    home: Identity = NOBODY


@dataclass(frozen=True, slots=True)
class PollPlan:
    """The calls of a tick, by tier. `queues`, `exchanges`, `vhosts` and `overview` name the tier in which that call of
    the management API is made; None: not at all. `every_ms` has the period of each tier that asks for something.
    """

    source: CountedBy
    prometheus: Mapping[str, str]
    families: Mapping[Tier, tuple[str, ...]]
    # `/metrics` itself.
    plain: Tier | None
    nodes: bool
    overview: Tier | None
    # Per-queue figures, or counters alone, from the management API.
    queues: Tier | None
    exchanges: Tier | None
    vhosts: Tier | None
    reading: CounterSource
    every_ms: Mapping[Tier, int] = field(default_factory=dict)
    definitions_every_ms: int = 0
    # The part of one CPU that all of this takes the broker, as far as its size tells.
    share: float = 0.0
    # Nodes of which the management API tells alone, and whose cluster is asked.
    unexposed: frozenset[str] = frozenset()
    home: Identity = NOBODY
    # Let Prometheus' answers be compressed: that costs the broker time and spares the line.
    packed: bool = True
    sentences: tuple[str, ...] = ()
    # Why a figure can't be had, by `kind.metric`; both are written by brokers.collect.pacing.plan_words.
    unknown: Mapping[str, str] = field(default_factory=dict)

    @property
    def tiers(self) -> tuple[Tier, ...]:
        """The tiers that ask for something, the most urgent first."""
        calls = {self.plain, self.overview, self.queues, self.exchanges, self.vhosts}
        return tuple(tier for tier in Tier if tier is Tier.DEPTH or tier in calls or self.families.get(tier))


def plan(
    abilities: Abilities,
    objects: int,
    asked_ms: int,
    factor: float = 1.0,
    *,
    channels: int = 0,
    packed: bool = True,
) -> PollPlan:
    """Choose the plan for a broker that is to be polled every `asked_ms`.

    `objects`, `factor` and `channels` are those of `poll_schedule.schedule`.
    """
    exposed = bool(abilities.prometheus)
    partial = exposed and bool(abilities.unexposed)
    source = source_of(abilities)
    managed = source is not CountedBy.PROMETHEUS
    draft = PollPlan(
        source=source,
        prometheus=dict(abilities.prometheus),
        families=_families(source),
        plain=Tier.COUNTERS if exposed else None,
        nodes=NODES not in abilities.refused,
        overview=_unless(OVERVIEW in abilities.refused or (exposed and not partial), Tier.COUNTERS),
        queues=_unless(QUEUES in abilities.refused or not managed, Tier.LISTS if exposed else Tier.DEPTH),
        exchanges=_unless(EXCHANGES in abilities.refused or not managed, Tier.LISTS),
        vhosts=_unless(VHOSTS in abilities.refused or not managed, Tier.COUNTERS),
        reading=CounterSource(
            f"{source}, in part" if partial else str(source),
            counters_exposed=source is CountedBy.PROMETHEUS,
            counted=_counted(abilities, source),
        ),
        unexposed=frozenset(abilities.unexposed) if partial else frozenset(),
        home=abilities.home,
        packed=packed,
    )
    when = schedule(draft.tiers, objects, asked_ms, factor, channels=channels, depth_by_list=draft.queues is Tier.DEPTH)
    return replace(draft, every_ms=when.every_ms, definitions_every_ms=when.definitions_every_ms, share=when.share)


def _counted(abilities: Abilities, source: CountedBy) -> bool:
    return abilities.counts and (abilities.statistics or source is CountedBy.PROMETHEUS)


def source_of(abilities: Abilities) -> CountedBy:
    """Return who counts."""
    if not abilities.prometheus:
        return CountedBy.MANAGEMENT
    # What a queue has counted is the sum over all nodes.
    return CountedBy.PROMETHEUS if abilities.counters_exposed and not abilities.unexposed else CountedBy.MIXED


def _families(source: CountedBy) -> dict[Tier, tuple[str, ...]]:
    if source is CountedBy.MANAGEMENT:
        return {}
    return {**_FAMILIES, **({Tier.COUNTERS: _COUNTER_FAMILIES} if source is CountedBy.PROMETHEUS else {})}


def _unless(missing: bool, tier: Tier) -> Tier | None:
    return None if missing else tier
