"""Chooses a poll's requests and their intervals based on the broker's capabilities and size.

Prometheus is preferred because it is much cheaper. See "Cost to the broker" in benchmarks/README.md.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from brokers.polling.pacing.poll_schedule import Tier, build_schedule
from brokers.polling.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS
from brokers.polling.snapshot.counter_source import CounterSource
from brokers.rabbitmq.identity import NOBODY, Identity

# The `/metrics/detailed` families in each tier. RabbitMQ ignores families that it doesn't know (measured on 3.10).
_FAMILIES: Mapping[Tier, tuple[str, ...]] = {
    # Listing vhosts takes 5 µs each (measured on 4.0) and reveals deleted vhosts.
    Tier.DEPTH: ("queue_coarse_metrics", "vhost_status"),
    # Returns the same consumer counts as `queue_metrics` at a third of the cost (measured on 3.10 and 4.3).
    Tier.CONSUMERS: ("queue_consumer_count",),
    Tier.DETAILS: ("queue_metrics",),
    Tier.CHANNELS: ("channel_metrics", "stream_consumer_metrics"),
}
# Available since 4.0. `/metrics` is also fetched, because only it has the global counters.
_COUNTER_FAMILIES = ("queue_delivery_metrics", "queue_exchange_metrics", "exchange_metrics")


class CounterApi(StrEnum):
    """The API that message counters are read from: Prometheus, the management API or both."""

    PROMETHEUS = "prometheus"
    MIXED = "prometheus and management"
    MANAGEMENT = "management"


@dataclass(frozen=True, slots=True)
class PollingCapabilities:
    """The broker capabilities that determine which requests a poll makes.

    - `prometheus`: each node's Prometheus URL.
    - `prometheus_missing`: the reason why Prometheus is unavailable, if it is.
    - `counts`: False if message rates are disabled (rates mode "none").
    - `statistics`: False if management API statistics are disabled.
    """

    version: str
    prometheus: Mapping[str, str]
    prometheus_missing: str = ""
    counters_exposed: bool = False
    counts: bool = True
    statistics: bool = True
    # The reason why a missing counter can't be treated as zero. Empty if `counts` is true.
    counts_missing: str = ""
    remarks: tuple[str, ...] = ()
    # Refused or unsupported management API paths, with the reason.
    refused: Mapping[str, str] = field(default_factory=dict)
    # Running nodes without a usable Prometheus endpoint, with the reason.
    unexposed: Mapping[str, str] = field(default_factory=dict)
    # The node at the configured URL. Prometheus responses from other clusters are rejected.
    home: Identity = NOBODY


@dataclass(frozen=True, slots=True)
class PollPlan:
    """Specifies which requests a poll makes. Each belongs to a group (`Tier`), whose interval is in `every_ms`.

    `queues`, `exchanges`, `vhosts` and `overview` hold the group that calls that management API endpoint, or None.
    """

    source: CounterApi
    prometheus: Mapping[str, str]
    families: Mapping[Tier, tuple[str, ...]]
    # The tier that fetches `/metrics`.
    plain: Tier | None
    nodes: bool
    overview: Tier | None
    # The tier that fetches queue metrics, or only queue counters, from the management API.
    queues: Tier | None
    exchanges: Tier | None
    vhosts: Tier | None
    reading: CounterSource
    every_ms: Mapping[Tier, int] = field(default_factory=dict)
    definitions_every_ms: int = 0
    # The fraction of one broker CPU that the plan uses, estimated from the broker's size.
    share: float = 0.0
    # Nodes that are monitored only through the management API, and the expected cluster identity.
    unexposed: frozenset[str] = frozenset()
    home: Identity = NOBODY
    # Whether to compress Prometheus responses, which saves bandwidth but costs broker CPU.
    packed: bool = True
    details: tuple[str, ...] = ()
    # The reason why each unavailable metric is unknown, by `kind.metric`. This field and `details` are set by
    # `add_descriptions_to_poll_plan`.
    unknown: Mapping[str, str] = field(default_factory=dict)

    @property
    def tiers(self) -> tuple[Tier, ...]:
        """The groups of requests that this plan uses, most urgent first."""
        calls = {self.plain, self.overview, self.queues, self.exchanges, self.vhosts}
        return tuple(tier for tier in Tier if tier is Tier.DEPTH or tier in calls or self.families.get(tier))


def build_poll_plan(
    abilities: PollingCapabilities,
    objects: int,
    asked_ms: int,
    factor: float = 1.0,
    *,
    channels: int = 0,
    packed: bool = True,
) -> PollPlan:
    """Decide which requests a poll makes, and how often. For the broker's size and budget, see `build_schedule`."""
    exposed = bool(abilities.prometheus)
    partial = exposed and bool(abilities.unexposed)
    source = choose_counter_source(abilities)
    managed = source is not CounterApi.PROMETHEUS
    draft = PollPlan(
        source=source,
        prometheus=dict(abilities.prometheus),
        families=_select_prometheus_metric_families(source),
        plain=Tier.COUNTERS if exposed else None,
        nodes=NODES not in abilities.refused,
        overview=_get_metric_group_if_available(
            OVERVIEW in abilities.refused or (exposed and not partial), Tier.COUNTERS
        ),
        queues=_get_metric_group_if_available(
            QUEUES in abilities.refused or not managed, Tier.LISTS if exposed else Tier.DEPTH
        ),
        exchanges=_get_metric_group_if_available(EXCHANGES in abilities.refused or not managed, Tier.LISTS),
        vhosts=_get_metric_group_if_available(VHOSTS in abilities.refused or not managed, Tier.COUNTERS),
        reading=CounterSource(
            f"{source}, in part" if partial else str(source),
            counters_exposed=source is CounterApi.PROMETHEUS,
            counted=_has_per_object_counters(abilities, source),
        ),
        unexposed=frozenset(abilities.unexposed) if partial else frozenset(),
        home=abilities.home,
        packed=packed,
    )
    when = build_schedule(
        draft.tiers, objects, asked_ms, factor, channels=channels, depth_by_list=draft.queues is Tier.DEPTH
    )
    return replace(draft, every_ms=when.every_ms, definitions_every_ms=when.definitions_every_ms, share=when.share)


def _has_per_object_counters(abilities: PollingCapabilities, source: CounterApi) -> bool:
    return abilities.counts and (abilities.statistics or source is CounterApi.PROMETHEUS)


def choose_counter_source(abilities: PollingCapabilities) -> CounterApi:
    if not abilities.prometheus:
        return CounterApi.MANAGEMENT
    # A queue's counter is the sum over all nodes, so every node needs Prometheus.
    return CounterApi.PROMETHEUS if abilities.counters_exposed and not abilities.unexposed else CounterApi.MIXED


def _select_prometheus_metric_families(source: CounterApi) -> dict[Tier, tuple[str, ...]]:
    if source is CounterApi.MANAGEMENT:
        return {}
    return {**_FAMILIES, **({Tier.COUNTERS: _COUNTER_FAMILIES} if source is CounterApi.PROMETHEUS else {})}


def _get_metric_group_if_available(missing: bool, tier: Tier) -> Tier | None:
    return None if missing else tier
