"""Describes a poll plan and explains why metrics are unavailable or collected less often."""

from collections.abc import Iterable
from dataclasses import replace

from brokers.metrics.series.metrics import DISCARDED, METRICS, Kind, MetricType
from brokers.polling.pacing.plan import CounterApi, PollingCapabilities, PollPlan
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS, list_metrics_that_need_api_path
from brokers.polling.responses.costs import RequestCost
from brokers.polling.responses.families import GLOBAL_COUNTERS, QUEUE_COUNTERS, QUEUE_SELDOM, REASONS, VHOST_COUNTERS

_CHANNELS = (
    f"{Kind.QUEUE}.stream_lag",
    f"{Kind.BROKER}.unconfirmed",
    f"{Kind.BROKER}.unconfirmed_highest",
)
# The metrics that come from the queue list for nodes without Prometheus.
_DEPTHS = frozenset(
    f"{kind}.{name}" for kind in (Kind.QUEUE, Kind.VHOST, Kind.BROKER) for name in ("ready", "unacked", "consumers")
)
_COUNTERS = frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_COUNTERS)


_NO_RATES = "Message rates are disabled on this broker (management.rates_mode = none)."
_NO_STATISTICS = (
    "Management API statistics are disabled on this broker (management_agent.disable_metrics_collector = true)."
)


def add_descriptions_to_poll_plan(
    chosen: PollPlan, abilities: PollingCapabilities, *, streams: bool | None = None
) -> PollPlan:
    """Describe what is polled and why metrics are missing. `streams` is False if the broker is known to have none."""
    unknown = explain_rarely_polled_metrics(chosen)
    if not chosen.prometheus:
        _explain_prometheus_only_metrics(unknown, abilities.prometheus_missing)
    if chosen.source is not CounterApi.PROMETHEUS:
        _explain_missing_counters(chosen, abilities, unknown)
    if not chosen.reading.counted:
        reason = abilities.counts_missing or (_NO_STATISTICS if abilities.counts else _NO_RATES)
        unknown |= {f"{Kind.QUEUE}.{name}": reason for name in QUEUE_COUNTERS}
        unknown |= {f"{Kind.VHOST}.{name}": reason for name in VHOST_COUNTERS}
    if chosen.unexposed:
        reason = " ".join(f"{why.rstrip('.')}." for why in abilities.unexposed.values())
        unknown |= {name: f"{detail} {reason}" for name, detail in unknown.items() if name in _DEPTHS}
        unknown = dict.fromkeys(_DEPTHS, reason) | unknown
    exposed = bool(chosen.prometheus)
    for path, reason in abilities.refused.items():
        if path == NODES or chosen.source is not CounterApi.PROMETHEUS:  # otherwise Prometheus provides these metrics
            unknown |= dict.fromkeys(list_metrics_that_need_api_path(path, exposed=exposed), reason)
    if streams is False:
        unknown[f"{Kind.QUEUE}.stream_lag"] = "The broker has no streams."
    details = [
        *_describe_plan(chosen, abilities),
        *(abilities.unexposed.values() if chosen.unexposed else ()),
        *abilities.remarks,
    ]
    every = _format_duration(chosen.definitions_every_ms)
    details.append(f"Definitions, policies and bindings are read from the management API every {every}.")
    details.append("A change to a node, a queue or its consumers triggers an earlier read. Temporary queues don’t.")
    return replace(chosen, details=tuple(detail for detail in details if detail), unknown=unknown)


def list_metrics_in_group(chosen: PollPlan, tier: Tier) -> frozenset[str]:
    """Return the names of the metrics that depend on one group of requests, such as `queue.ready`."""
    if tier is Tier.CONSUMERS:
        # The details tier also has these, but runs less often.
        consumers = {f"{kind}.consumers" for kind in (Kind.QUEUE, Kind.VHOST, Kind.BROKER)}
        return frozenset(consumers | {f"{Kind.QUEUE}.prefetch"})
    if tier is Tier.DETAILS:
        return frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_SELDOM)
    if tier is Tier.CHANNELS:
        return frozenset(_CHANNELS)
    if tier is Tier.LISTS:
        exchanges = {f"{Kind.EXCHANGE}.published", f"{Kind.EXCHANGE}.routed"} if chosen.exchanges is tier else set()
        depths = _DEPTHS if chosen.unexposed else set()
        return frozenset(exchanges | ((_COUNTERS | depths) if chosen.queues is tier else set()))
    if tier is Tier.COUNTERS:
        kinds = [Kind.BROKER, Kind.VHOST, Kind.NODE]
        if chosen.source is CounterApi.PROMETHEUS:
            kinds += [Kind.EXCHANGE, Kind.QUEUE]
        counted = {
            f"{kind}.{metric.name}" for kind in kinds for metric in METRICS[kind] if metric.shape is MetricType.COUNTER
        }
        return frozenset(counted | {f"{Kind.BROKER}.{name}" for name in ("connections", "channels")})
    return frozenset()


def map_metrics_to_fetch_errors(chosen: PollPlan, measures: Iterable[RequestCost]) -> dict[str, str]:
    """Return an error message for each metric whose requests failed in this poll."""
    failed = {call.tier: call.error for call in measures if call.error and call.tier in set(chosen.tiers)}
    return {
        name: detail
        for tier, detail in failed.items()
        if tier != Tier.DEPTH
        for name in list_metrics_in_group(chosen, Tier(tier))
    }


def get_metric_intervals(chosen: PollPlan) -> dict[str, int]:
    """Return the interval in milliseconds of each metric that is not collected in every poll."""
    return {
        name: chosen.every_ms[tier]
        for tier in _list_rarely_polled_groups(chosen)
        for name in sorted(list_metrics_in_group(chosen, tier))
    }


def explain_rarely_polled_metrics(chosen: PollPlan) -> dict[str, str]:
    """Return an explanation for each metric that is not collected in every poll."""
    return {
        name: f"This metric is collected every {_format_duration(chosen.every_ms[tier])}. Waiting for the next reading."
        for tier in _list_rarely_polled_groups(chosen)
        for name in list_metrics_in_group(chosen, tier)
    }


def _list_rarely_polled_groups(chosen: PollPlan) -> list[Tier]:
    depth_ms = chosen.every_ms[Tier.DEPTH]
    return [tier for tier in chosen.tiers if chosen.every_ms[tier] > depth_ms]


def _describe_plan(chosen: PollPlan, abilities: PollingCapabilities) -> Iterable[str]:
    depth = _format_poll_interval(chosen, Tier.DEPTH)
    if chosen.prometheus:
        nodes = len(chosen.prometheus)
        where = "Prometheus" if nodes == 1 else f"Prometheus on {nodes} nodes"
        yield f"Queue depth is read from {where} {depth}."
        by_queue = chosen.source is CounterApi.PROMETHEUS
        what = "Broker, node, queue and exchange" if by_queue else "Broker and node"
        yield f"{what} counters are read from Prometheus {_format_poll_interval(chosen, Tier.COUNTERS)}."
        yield f"Consumer counts are read from Prometheus {_format_poll_interval(chosen, Tier.CONSUMERS)}."
        yield (
            "Queue size, memory and consumer capacity are read from Prometheus "
            f"{_format_poll_interval(chosen, Tier.DETAILS)}."
        )
        yield f"Channels and stream consumers are read from Prometheus {_format_poll_interval(chosen, Tier.CHANNELS)}."
    else:
        yield _describe_management_api_usage("Queue depth, consumers and counters", depth if chosen.queues else None)
        yield abilities.prometheus_missing
    if chosen.nodes:
        yield _describe_management_api_usage("Nodes, alarms and partitions", depth)
    if chosen.source is CounterApi.MIXED:
        yield _describe_management_api_usage(
            "Per-queue counters", _format_poll_interval(chosen, Tier.LISTS) if chosen.queues else None
        )


def _describe_management_api_usage(what: str, often: str | None) -> str:
    if often is None:
        return f"{what} can't be read from the management API, because access is denied."
    return f"{what} are read from the management API {often}."


def _format_poll_interval(chosen: PollPlan, tier: Tier) -> str:
    return f"every {_format_duration(chosen.every_ms[tier])}"


def _format_duration(milliseconds: int) -> str:
    value, unit = milliseconds / 1000, "s"
    for longer in ("min", "h"):
        if value >= 120:
            value, unit = value / 60, longer
    return f"{round(value) if value >= 10 else round(value, 1):g} {unit}"


def _explain_prometheus_only_metrics(unknown: dict[str, str], missing: str) -> None:
    why = missing or "The broker has no Prometheus endpoint."
    reasons = (*(f"dead_lettered_{reason}" for reason in REASONS), *DISCARDED.values())
    for name in ("received_confirm", "dead_lettered", *reasons, "unconfirmed", "unconfirmed_highest"):
        unknown[f"{Kind.BROKER}.{name}"] = f"The management API does not report this metric. {why}"
    for name in ("connections", "leaders", "received", "confirmed"):
        unknown[f"{Kind.NODE}.{name}"] = f"The management API does not report this metric per node. {why}"
    unknown[f"{Kind.QUEUE}.stream_lag"] = f"Without Prometheus, this metric requires a listed stream consumer. {why}"


def _explain_missing_counters(chosen: PollPlan, abilities: PollingCapabilities, unknown: dict[str, str]) -> None:
    mixed = chosen.source is CounterApi.MIXED and not abilities.counters_exposed
    older = "Without Prometheus, counters come from the management API"
    if mixed:
        older = f"RabbitMQ {abilities.version} doesn't export per-queue counters to Prometheus"
    elif chosen.unexposed:
        older = "Counters come from the management API while a node's Prometheus endpoint is unavailable"
    if mixed:
        no_lag = f"RabbitMQ {abilities.version} doesn't export this metric to Prometheus."
        unknown[f"{Kind.QUEUE}.stream_lag"] = no_lag
    for name in ("confirmed", "returned", "dropped"):
        unknown[f"{Kind.EXCHANGE}.{name}"] = f"The management API does not report this metric per exchange. {older}."
    if chosen.queues is None:
        reason = abilities.refused.get(QUEUES, "The broker denied access to the queue list.")
        unknown |= dict.fromkeys(_COUNTERS, reason)
    elif mixed:
        unknown |= {name: f"{older}. {detail}" for name, detail in unknown.items() if name in _COUNTERS}
    if chosen.exchanges is None:
        unknown[f"{Kind.EXCHANGE}.published"] = unknown[f"{Kind.EXCHANGE}.routed"] = abilities.refused.get(
            EXCHANGES, "The broker denied access to exchanges."
        )
    if chosen.vhosts is None:
        reason = abilities.refused.get(VHOSTS, "The broker denied access to the vhost list.")
        unknown |= {f"{Kind.VHOST}.{name}": reason for name in VHOST_COUNTERS}
    if not chosen.prometheus and not chosen.overview:
        reason = abilities.refused.get(OVERVIEW, "The broker denied access to the overview.")
        unknown |= {f"{Kind.BROKER}.{name}": reason for name in GLOBAL_COUNTERS}
