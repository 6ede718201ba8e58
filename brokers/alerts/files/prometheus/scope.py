"""Decides which objects a converted rule applies to, and whether it adds them up."""

from typing import Any, Final

from brokers.alerts.files.prometheus.conditions import Threshold
from brokers.alerts.files.prometheus.labels import (
    DATA_LABELS,
    NODE_LABELS,
    convert_matchers,
    list_scope_matchers,
    list_target_matchers,
)
from brokers.alerts.files.prometheus.promql import NotConvertibleError
from brokers.alerts.files.prometheus.series import Series
from brokers.alerts.rules.compiled_rule import is_alertable_metric
from brokers.core.units.patterns import unescape_glob
from brokers.metrics.series.metrics import Kind

_NO_STREAMS: Final = "Warren's total excludes streams."
# How a vhost's or broker's metric differs from the sum of its queues.
_TOTAL_NOTES: Final = {
    **dict.fromkeys(("ready", "total", "growth"), _NO_STREAMS),
    "publish_rate": "Warren counts each published message once, however many queues it reaches.",
}


def convert_scope(threshold: Threshold, broker: str) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the scope fields of each rule, and the differences. Raises NotConvertibleError."""
    series = threshold.series
    kind, notes = _choose_kind(series)
    if kind is Kind.EXCHANGE and series.measure not in {"publish_rate", "route_rate"}:
        notes.append("Warren has this metric for an exchange only on RabbitMQ 4.0 or later.")
    if dropped := list_target_matchers(kind, series.matchers):
        nodes = "all nodes of " if any(item.label in NODE_LABELS for item in dropped) else ""
        brokers = f"the broker {broker}" if broker else "every broker, unless you choose one"
        notes.insert(0, f"Dropped {', '.join(map(str, dropped))}. The rule applies to {nodes}{brokers}.")
    scopes, is_sum = convert_matchers(kind, series.matchers), bool(series.sum_by) and kind is series.kind
    if len(scopes) > 1 and (is_sum or threshold.fires_if_missing):
        raise NotConvertibleError("A sum or absent() can have only one vhost pattern. Write one rule for each vhost.")
    if threshold.fires_on_idle_objects and kind is not Kind.BROKER:
        if not (is_sum or _lists_only_names(kind, scopes[0])):
            raise NotConvertibleError(
                f"The rule would fire for every idle {kind}: Warren counts 0 where Prometheus has no series. "
                f"List the {kind}s by name, or compare the sum()."
            )
        notes.append(f"Warren also fires for an idle {kind}, for which Prometheus has no series.")
    if threshold.fires_if_missing:
        notes += _describe_absence(kind, broker, has_several_names=bool(scopes[0]["include"]))
    # Without a pattern, Warren would skip streams or dead-letter queues.
    if kind is Kind.QUEUE and series.measure in {"ready", "total", "time_lag"} and not scopes[0]["include"]:
        scopes = [scope | {"object": scope["object"] or "*"} for scope in scopes]
    return [{"kind": kind, "sum": is_sum, **scope} for scope in scopes], notes


def _lists_only_names(kind: Kind, scope: dict[str, Any]) -> bool:
    patterns = scope["include"] or [scope["vhost" if kind is Kind.VHOST else "object"]]
    return all(map(unescape_glob, patterns))


def _choose_kind(series: Series) -> tuple[Kind, list[str]]:
    notes = [series.unsummed_note, series.unscoped_note]
    is_scoped = series.is_grouped or series.extreme or any(item.label in DATA_LABELS for item in series.matchers)
    if series.kind is Kind.EXCHANGE and series.unsummed_note and not is_scoped:
        # By default, the plugin reports these counters without an exchange.
        return Kind.BROKER, ["Warren checks the cluster's total, not each node, exchange or channel."]
    if series.kind is Kind.BROKER and _TOTAL_NOTES.get(series.measure) == _NO_STREAMS:
        return Kind.BROKER, [*notes, _NO_STREAMS]
    difference = _TOTAL_NOTES.get(series.measure, "") if series.kind is Kind.QUEUE else ""
    if series.sum_by is Kind.VHOST:
        return Kind.VHOST, [*notes, difference]
    # The broker's own metric is cheaper than a sum, and its counters include deleted queues.
    is_same = series.sum_by and not difference and not list_scope_matchers(series.kind, series.matchers)
    return Kind.BROKER if is_same and is_alertable_metric(Kind.BROKER, series.measure) else series.kind, notes


def _describe_absence(kind: Kind, broker: str, *, has_several_names: bool) -> list[str]:
    return [
        f"Warren fires if the {kind} is gone, but not while the whole broker is down.",
        "" if broker else f"Choose a broker to be notified also if the {kind} has never existed.",
        "Warren fires for each missing name. The original fires only if all are missing." if has_several_names else "",
    ]
