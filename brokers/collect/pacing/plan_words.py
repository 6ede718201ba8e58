"""A plan in sentences, and why a figure can't be had or is not there in every tick. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from brokers.collect.answers.costs import CallMeasure
from brokers.collect.answers.families import GLOBAL_COUNTERS, QUEUE_COUNTERS, QUEUE_SELDOM, REASONS, VHOST_COUNTERS
from brokers.collect.pacing.plan import Abilities, CountedBy, PollPlan
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.pacing.reasons import EXCHANGES, NODES, OVERVIEW, QUEUES, VHOSTS, without
from brokers.series.metrics import METRICS, Kind, Shape

_CHANNELS = (
    f"{Kind.QUEUE}.stream_lag",
    f"{Kind.BROKER}.unconfirmed",
    f"{Kind.BROKER}.unconfirmed_highest",
)
# What the list of queues tells of nodes whose Prometheus is not there.
_DEPTHS = frozenset(
    f"{kind}.{name}" for kind in (Kind.QUEUE, Kind.VHOST, Kind.BROKER) for name in ("ready", "unacked", "consumers")
)
_COUNTERS = frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_COUNTERS)


_NO_RATES = "Message rates are disabled on this broker (management.rates_mode = none)."
_NO_STATISTICS = (
    "Management API statistics are disabled on this broker (management_agent.disable_metrics_collector = true)."
)


def explained(chosen: PollPlan, abilities: Abilities, *, streams: bool | None = None) -> PollPlan:
    """Return the plan with its sentences and, by `kind.metric`, why a figure can't be had or only now and then.

    `streams` tells whether the broker has any stream; None: not known.
    """
    unknown = sparse(chosen)
    if not chosen.prometheus:
        _without_prometheus(unknown, abilities.prometheus_missing)
    if chosen.source is not CountedBy.PROMETHEUS:
        _counters_by_management(chosen, abilities, unknown)
    if not chosen.reading.counted:
        reason = abilities.counts_missing or (_NO_STATISTICS if abilities.counts else _NO_RATES)
        unknown |= {f"{Kind.QUEUE}.{name}": reason for name in QUEUE_COUNTERS}
        unknown |= {f"{Kind.VHOST}.{name}": reason for name in VHOST_COUNTERS}
    if chosen.unexposed:
        reason = " ".join(f"{why.rstrip('.')}." for why in abilities.unexposed.values())
        unknown |= {name: f"{sentence} {reason}" for name, sentence in unknown.items() if name in _DEPTHS}
        unknown = dict.fromkeys(_DEPTHS, reason) | unknown
    exposed = bool(chosen.prometheus)
    for path, reason in abilities.refused.items():
        if path == NODES or chosen.source is not CountedBy.PROMETHEUS:  # else Prometheus tells it
            unknown |= dict.fromkeys(without(path, exposed=exposed), reason)
    if streams is False:
        unknown[f"{Kind.QUEUE}.stream_lag"] = "The broker has no streams."
    sentences = [
        *_sentences(chosen, abilities),
        *(abilities.unexposed.values() if chosen.unexposed else ()),
        *abilities.remarks,
    ]
    every = _span(chosen.definitions_every_ms)
    sentences.append(f"Definitions, policies and bindings are read from the management API every {every}.")
    return replace(chosen, sentences=tuple(sentence for sentence in sentences if sentence), unknown=unknown)


def told_by(chosen: PollPlan, tier: Tier) -> frozenset[str]:
    """Return the figures, as `kind.metric`, that only a tier of this plan tells."""
    if tier is Tier.CONSUMERS:
        # Details have them too, but seldomer.
        consumers = {f"{kind}.consumers" for kind in (Kind.QUEUE, Kind.VHOST, Kind.BROKER)}
        return frozenset(consumers | {f"{Kind.QUEUE}.prefetch"})
    if tier is Tier.DETAILS:
        return frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_SELDOM)
    if tier is Tier.CHANNELS:
        return frozenset(_CHANNELS)
    if tier is Tier.LISTS:
        exchanges = {f"{Kind.EXCHANGE}.published"} if chosen.exchanges is tier else set()
        depths = _DEPTHS if chosen.unexposed else set()
        return frozenset(exchanges | ((_COUNTERS | depths) if chosen.queues is tier else set()))
    if tier is Tier.COUNTERS:
        kinds = [Kind.BROKER, Kind.VHOST, Kind.NODE]
        if chosen.source is CountedBy.PROMETHEUS:
            kinds += [Kind.EXCHANGE, Kind.QUEUE]
        counted = {
            f"{kind}.{metric.name}" for kind in kinds for metric in METRICS[kind] if metric.shape is Shape.COUNTER
        }
        return frozenset(counted | {f"{Kind.BROKER}.{name}" for name in ("connections", "channels")})
    return frozenset()


def not_told(chosen: PollPlan, measures: Iterable[CallMeasure]) -> dict[str, str]:
    """Return a sentence for each figure whose tier was asked in a tick and did not answer."""
    failed = {call.tier: call.error for call in measures if call.error and call.tier in set(chosen.tiers)}
    return {
        name: sentence
        for tier, sentence in failed.items()
        if tier != Tier.DEPTH
        for name in told_by(chosen, Tier(tier))
    }


def cadences(chosen: PollPlan) -> dict[str, int]:
    """Return how often each figure that is not in every tick is read, milliseconds, by `kind.metric`."""
    return {name: chosen.every_ms[tier] for tier in _seldom(chosen) for name in sorted(told_by(chosen, tier))}


def sparse(chosen: PollPlan) -> dict[str, str]:
    """Return a sentence for each figure that is not told in every tick."""
    return {
        name: f"This metric is collected every {_span(chosen.every_ms[tier])}. Waiting for the next reading."
        for tier in _seldom(chosen)
        for name in told_by(chosen, tier)
    }


def _seldom(chosen: PollPlan) -> list[Tier]:
    depth_ms = chosen.every_ms[Tier.DEPTH]
    return [tier for tier in chosen.tiers if chosen.every_ms[tier] > depth_ms]


def _sentences(chosen: PollPlan, abilities: Abilities) -> Iterable[str]:
    depth = _often(chosen, Tier.DEPTH)
    if chosen.prometheus:
        nodes = len(chosen.prometheus)
        where = "Prometheus" if nodes == 1 else f"Prometheus on {nodes} nodes"
        yield f"Queue depth is read from {where} {depth}."
        by_queue = chosen.source is CountedBy.PROMETHEUS
        what = "Broker, node, queue and exchange" if by_queue else "Broker and node"
        yield f"{what} counters are read from Prometheus {_often(chosen, Tier.COUNTERS)}."
        yield f"Consumer counts are read from Prometheus {_often(chosen, Tier.CONSUMERS)}."
        yield f"Queue capacity, bytes and memory are read from Prometheus {_often(chosen, Tier.DETAILS)}."
        yield f"Channels and stream consumers are read from Prometheus {_often(chosen, Tier.CHANNELS)}."
    else:
        yield _from_management("Queue depth, consumers and counters", depth if chosen.queues else None)
        yield abilities.prometheus_missing
    if chosen.nodes:
        yield _from_management("Nodes, alarms and partitions", depth)
    if chosen.source is CountedBy.MIXED:
        yield _from_management("Per-queue counters", _often(chosen, Tier.LISTS) if chosen.queues else None)


def _from_management(what: str, often: str | None) -> str:
    if often is None:
        return f"{what} can't be read from the management API, because access is denied."
    return f"{what} are read from the management API {often}."


def _often(chosen: PollPlan, tier: Tier) -> str:
    return f"every {_span(chosen.every_ms[tier])}"


def _span(milliseconds: int) -> str:
    value, unit = milliseconds / 1000, "s"
    for longer in ("min", "h"):
        if value >= 120:
            value, unit = value / 60, longer
    return f"{round(value) if value >= 10 else round(value, 1):g} {unit}"


def _without_prometheus(unknown: dict[str, str], missing: str) -> None:
    why = missing or "The broker has no Prometheus endpoint."
    reasons = (f"dead_lettered_{reason}" for reason in REASONS)
    for name in ("received_confirm", "dead_lettered", *reasons, "unconfirmed", "unconfirmed_highest"):
        unknown[f"{Kind.BROKER}.{name}"] = f"The management API does not report this metric. {why}"
    for name in ("connections", "leaders", "received", "confirmed"):
        unknown[f"{Kind.NODE}.{name}"] = f"The management API does not report this metric per node. {why}"
    unknown[f"{Kind.QUEUE}.stream_lag"] = f"Warren collects this metric only from Prometheus. {why}"


def _counters_by_management(chosen: PollPlan, abilities: Abilities, unknown: dict[str, str]) -> None:
    mixed = chosen.source is CountedBy.MIXED and not abilities.counters_exposed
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
        unknown |= {name: f"{older}. {sentence}" for name, sentence in unknown.items() if name in _COUNTERS}
    if chosen.exchanges is None:
        unknown[f"{Kind.EXCHANGE}.published"] = abilities.refused.get(
            EXCHANGES, "The broker denied access to exchanges."
        )
    if chosen.vhosts is None:
        reason = abilities.refused.get(VHOSTS, "The broker denied access to the vhost list.")
        unknown |= {f"{Kind.VHOST}.{name}": reason for name in VHOST_COUNTERS}
    if not chosen.prometheus and not chosen.overview:
        reason = abilities.refused.get(OVERVIEW, "The broker denied access to the overview.")
        unknown |= {f"{Kind.BROKER}.{name}": reason for name in GLOBAL_COUNTERS}
