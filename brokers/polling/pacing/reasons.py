"""Explains why metrics are currently unavailable."""

from collections.abc import Iterable, Mapping, Sequence

from brokers.core.text.wording import join_as_english_list
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import METRICS, STOCKS, Kind
from brokers.polling.responses.families import QUEUE_COUNTERS, VHOST_COUNTERS

NODES, OVERVIEW, QUEUES = "/api/nodes", "/api/overview", "/api/queues"
EXCHANGES, VHOSTS = "/api/exchanges", "/api/vhosts"
_INCOMPLETE = "Totals are incomplete"
_SUMS = ("ready", "unacked", "consumers")
# Consumers are not listed above this count, because the broker computes each entry from its statistics.
MOST_CONSUMERS = 10_000


def list_metrics_that_need_api_path(path: str, *, exposed: bool) -> frozenset[str]:
    """Return the metrics lost if a management API path fails, except those that Prometheus provides if `exposed`."""
    if path == NODES:
        return frozenset({f"{Kind.NODE}.running"}) if exposed else _list_metrics_for_kind(Kind.NODE)
    if path == OVERVIEW:
        own = {f"{Kind.BROKER}.queues", *(f"{Kind.BROKER}.{name}" for name in _SUMS)}
        return frozenset() if exposed else _list_metrics_for_kind(Kind.BROKER) - own
    if path == EXCHANGES:
        return frozenset({f"{Kind.EXCHANGE}.published", f"{Kind.EXCHANGE}.routed"})
    if path == VHOSTS:
        return frozenset(f"{Kind.VHOST}.{name}" for name in VHOST_COUNTERS)
    if path == QUEUES and exposed:
        return frozenset(f"{Kind.QUEUE}.{name}" for name in QUEUE_COUNTERS)
    if path == QUEUES:
        sums = {f"{kind}.{name}" for kind in (Kind.BROKER, Kind.VHOST) for name in ("queues", *_SUMS)}
        return _list_metrics_for_kind(Kind.QUEUE) | sums
    return frozenset()


def explain_poll_failures(untold: Mapping[str, str], silent: Iterable[str], *, exposed: bool) -> dict[str, str]:
    """Return an explanation for each metric that is missing because a request failed.

    - `untold`: the error messages from the management API, by path.
    - `silent`: the running nodes that didn't respond.
    """
    details: dict[str, str] = {}
    for path, detail in untold.items():
        details |= dict.fromkeys(list_metrics_that_need_api_path(path, exposed=exposed), detail)
    missing = tuple(silent)
    if missing:
        detail = f"{join_as_english_list(missing)} didn't respond, so cluster totals are incomplete."
        sums = {f"{kind}.{metric.name}" for kind in (Kind.BROKER, Kind.VHOST) for metric in METRICS[kind]}
        unaffected = {f"{Kind.BROKER}.{name}" for name in ("vhosts", "exchanges", "nodes", "nodes_running")}
        details |= dict.fromkeys(sums - unaffected, detail)
    return details


def explain_incomplete_totals(queues: int, down: Sequence[str], starting: Sequence[str]) -> dict[str, str]:
    """Explain each message total that is unknown because a number of `queues` are unavailable."""
    if not queues:
        return {}
    cause = f"{queues:,} {'queue is' if queues == 1 else 'queues are'} unavailable"
    if nodes := down or starting:
        names = join_as_english_list(nodes)
        cause += f" while {names} {'is' if len(nodes) == 1 else 'are'} {'down' if down else 'starting'}"
    metrics = (f"{kind}.{name}" for kind in (Kind.BROKER, Kind.VHOST) for name in STOCKS)
    return dict.fromkeys(metrics, f"{_INCOMPLETE}: {cause}.")


def redact_cluster_details(reasons: Mapping[str, str]) -> dict[str, str]:
    """Remove node names and queue counts, which users who are restricted to some vhosts must not see."""
    incomplete = (metric for metric, reason in reasons.items() if reason.startswith(_INCOMPLETE))
    return dict.fromkeys(incomplete, f"{_INCOMPLETE}: some queues are unavailable.")


def explain_metrics_skipped_on_large_broker(snapshot: Snapshot) -> dict[str, str]:
    consumers = snapshot.table(Kind.BROKER).value(0, "consumers")
    if not consumers > MOST_CONSUMERS:
        return {}
    detail = (
        f"The broker has {consumers:,.0f} consumers. To limit load, Warren doesn't list them above {MOST_CONSUMERS:,}."
    )
    return {f"{Kind.QUEUE}.prefetch": detail}


def _list_metrics_for_kind(kind: Kind) -> frozenset[str]:
    return frozenset(f"{kind}.{metric.name}" for metric in METRICS[kind])
