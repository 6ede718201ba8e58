"""Why a figure can't be had now: a sentence by `kind.metric`. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from brokers.collect.answers.families import QUEUE_COUNTERS, VHOST_COUNTERS
from brokers.series.codec import Frame
from brokers.series.metrics import METRICS, STOCKS, Kind

NODES, OVERVIEW, QUEUES = "/api/nodes", "/api/overview", "/api/queues"
EXCHANGES, VHOSTS = "/api/exchanges", "/api/vhosts"
_INCOMPLETE = "Totals are incomplete"
_SUMS = ("ready", "unacked", "consumers")
# A list of more consumers is not asked for: the broker computes each entry from its statistics.
MOST_CONSUMERS = 10_000


def without(path: str, *, exposed: bool) -> frozenset[str]:
    """Return the figures that only a call of the management API tells, where Prometheus is there or is not."""
    if path == NODES:
        return frozenset({f"{Kind.NODE}.running"}) if exposed else _all_of(Kind.NODE)
    if path == OVERVIEW:
        own = {f"{Kind.BROKER}.queues", *(f"{Kind.BROKER}.{name}" for name in _SUMS)}
        return frozenset() if exposed else _all_of(Kind.BROKER) - own
    if path == EXCHANGES:
        return frozenset({f"{Kind.EXCHANGE}.published"})
    if path == VHOSTS:
        return frozenset(f"{Kind.VHOST}.{name}" for name in VHOST_COUNTERS)
    if path == QUEUES and exposed:
        return frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_COUNTERS)
    if path == QUEUES:
        sums = {f"{kind}.{name}" for kind in (Kind.BROKER, Kind.VHOST) for name in ("queues", *_SUMS)}
        return _all_of(Kind.QUEUE) | sums
    return frozenset()


def now(untold: Mapping[str, str], silent: Iterable[str], *, exposed: bool) -> dict[str, str]:
    """Return what one tick lacks: `untold` has the sentence of each call that failed, `silent` the nodes that did not
    answer and should have."""
    sentences: dict[str, str] = {}
    for path, sentence in untold.items():
        sentences |= dict.fromkeys(without(path, exposed=exposed), sentence)
    missing = tuple(silent)
    if missing:
        sentence = f"{_listed(missing)} didn't respond, so cluster totals are incomplete."
        sums = {f"{kind}.{metric.name}" for kind in (Kind.BROKER, Kind.VHOST) for metric in METRICS[kind]}
        unaffected = {f"{Kind.BROKER}.{name}" for name in ("vhosts", "exchanges", "nodes", "nodes_running")}
        sentences |= dict.fromkeys(sums - unaffected, sentence)
    return sentences


def incomplete_totals(queues: int, down: Sequence[str], starting: Sequence[str]) -> dict[str, str]:
    """Return why message totals are unknown if some queues are unavailable, and nodes are `down` or `starting`."""
    if not queues:
        return {}
    cause = f"{queues:,} {'queue is' if queues == 1 else 'queues are'} unavailable"
    if nodes := down or starting:
        cause += f" while {_listed(nodes)} {'is' if len(nodes) == 1 else 'are'} {'down' if down else 'starting'}"
    metrics = (f"{kind}.{name}" for kind in (Kind.BROKER, Kind.VHOST) for name in STOCKS)
    return dict.fromkeys(metrics, f"{_INCOMPLETE}: {cause}.")


def without_cluster_details(reasons: Mapping[str, str]) -> dict[str, str]:
    """Return the reasons for users who see only some vhosts: no node names, and no counts of other queues."""
    incomplete = (metric for metric, reason in reasons.items() if reason.startswith(_INCOMPLETE))
    return dict.fromkeys(incomplete, f"{_INCOMPLETE}: some queues are unavailable.")


def _listed(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def by_size(frame: Frame) -> dict[str, str]:
    """Return what is not asked of a broker that has too much of it."""
    consumers = frame.table(Kind.BROKER).value(0, "consumers")
    if not consumers > MOST_CONSUMERS:
        return {}
    sentence = (
        f"The broker has {consumers:,.0f} consumers. To limit load, Warren doesn't list them above {MOST_CONSUMERS:,}."
    )
    return {f"{Kind.QUEUE}.prefetch": sentence}


def _all_of(kind: Kind) -> frozenset[str]:
    return frozenset(f"{kind}.{metric.name}" for metric in METRICS[kind])
