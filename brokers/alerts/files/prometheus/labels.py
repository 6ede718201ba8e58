"""Converts label matchers to a rule's selection."""

import re
from collections.abc import Collection
from typing import Any, Final, NamedTuple

import promql_parser as ast

from brokers.alerts.files.prometheus.globs import convert_regex
from brokers.alerts.files.prometheus.promql import UNRENDERED, UNRENDERED_REASON, NotConvertibleError
from brokers.core.units.patterns import escape_glob
from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection

NODE_LABELS: Final = frozenset({"instance", "pod", "node", "rabbitmq_node", "host", "hostname", "kubernetes_pod_name"})
# The labels that divide a broker's data.
DATA_LABELS: Final = frozenset(
    {"vhost", "queue", "exchange", "channel", "protocol", "queue_type", "durable", "policy", "dead_letter_strategy"}
)
SCOPE_LABELS: Final = {
    Kind.QUEUE: {"vhost": "vhost", "queue": "object"},
    Kind.EXCHANGE: {"vhost": "vhost", "exchange": "object"},
    Kind.VHOST: {"vhost": "object"},
    Kind.NODE: {"rabbitmq_node": "object"},
    Kind.BROKER: {},
}
# Dropping a matcher on one of these labels would widen a rule. Other labels come from the scrape configuration.
_OBJECT_LABEL: Final = re.compile(
    r".*(queue|vhost|exchange).*|name|type|state|status|peer|user|consumer_tag|(rabbitmq|erlang)_version", re.IGNORECASE
)
_OPERATORS: Final = (
    (ast.MatchOp.Equal, "="),
    (ast.MatchOp.NotEqual, "!="),
    (ast.MatchOp.Re, "=~"),
    (ast.MatchOp.NotRe, "!~"),
)


class Matcher(NamedTuple):
    label: str
    operator: str
    value: str

    def __str__(self) -> str:
        return f'{self.label}{self.operator}"{self.value}"'


def normalize_label(label: str) -> str:
    return "vhost" if label == "queue_vhost" else label


def read_matchers(selector: ast.VectorSelector) -> frozenset[Matcher]:
    """Return a selector's matchers, without those that match everything."""
    if selector.matchers.or_matchers:
        raise NotConvertibleError("`or` between label matchers is not supported. Write one rule for each alternative.")
    matchers = set()
    for item in selector.matchers.matchers:
        operator = next(text for op, text in _OPERATORS if op == item.op)
        # `node` is a RabbitMQ node in the kbudde exporter, but a machine in Kubernetes.
        label = "rabbitmq_node" if item.name == "node" and "@" in item.value else normalize_label(item.name)
        is_not_empty = (operator, item.value) in {("!=", ""), ("=~", ".+")}
        if is_not_empty and label == "exchange":
            matchers.add(Matcher(label, "=~", ".+"))
        elif not (is_not_empty and label in {"queue", "vhost"}) and (operator, item.value) != ("=~", ".*"):
            matchers.add(Matcher(label, operator, item.value))
    return frozenset(matchers)


def list_scope_matchers(kind: Kind, matchers: Collection[Matcher]) -> list[Matcher]:
    """Return the matchers that select objects of this kind by vhost or name."""
    return [item for item in sorted(matchers) if item.label in SCOPE_LABELS[kind]]


def list_target_matchers(kind: Kind, matchers: Collection[Matcher]) -> list[Matcher]:
    """Return the matchers that select scrape targets. Raises NotConvertibleError if one selects anything else."""
    others = [item for item in sorted(matchers) if item.label not in SCOPE_LABELS[kind]]
    for item in others:
        if item.label in DATA_LABELS or _OBJECT_LABEL.fullmatch(item.label):
            raise NotConvertibleError(f"Warren can't filter this metric by {item}. Remove the matcher if you can.")
    return others


def convert_matchers(kind: Kind, matchers: Collection[Matcher]) -> list[dict[str, Any]]:
    """Return the selection fields of one rule for each vhost pattern. Raises NotConvertibleError."""
    included: dict[str, list[str]] = {}
    excluded: list[str] = []
    for matcher in list_scope_matchers(kind, matchers):
        field, globs = SCOPE_LABELS[kind][matcher.label], _convert_to_globs(matcher)
        if not matcher.operator.startswith("!"):
            if included.setdefault(field, globs) != globs:
                raise NotConvertibleError(f"Warren can't combine several {matcher.label} patterns that must all match.")
        elif field == "vhost":
            raise NotConvertibleError(f"A {kind} rule can't exclude vhosts, as {matcher} does. List those to include.")
        else:
            excluded += globs
    names = NameSelection.from_fields("", included.get("object", ()), excluded).to_fields("object")
    if kind is Kind.VHOST:
        return [names | {"vhost": names["object"], "object": ""}]
    return [names | {"vhost": vhost} for vhost in included.get("vhost", [""])]


def _convert_to_globs(matcher: Matcher) -> list[str]:
    if UNRENDERED in matcher.value:
        raise NotConvertibleError(UNRENDERED_REASON)
    globs = convert_regex(matcher.value) if matcher.operator.endswith("~") else [escape_glob(matcher.value)]
    if "" in globs:
        raise NotConvertibleError(f"A name pattern can't match an empty name, as {matcher} does.")
    return globs
