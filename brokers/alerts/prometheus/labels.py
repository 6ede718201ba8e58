"""Converts label matchers to a rule's vhost and name patterns."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

import promql_parser as ast

from brokers.alerts.prometheus.globs import convert_regex
from brokers.alerts.prometheus.promql import UNRENDERED, UNRENDERED_REASON, NotConvertibleError
from brokers.series.metrics import Kind
from brokers.units.patterns import escape_glob

NODE_LABELS: Final = frozenset({"instance", "pod", "node", "rabbitmq_node", "host", "hostname", "kubernetes_pod_name"})
# The labels that divide a broker's data.
DATA_LABELS: Final = frozenset(
    {"vhost", "queue", "exchange", "channel", "protocol", "queue_type", "durable", "policy", "dead_letter_strategy"}
)
SCOPE_LABELS: Final = {
    Kind.QUEUE: {"vhost": "vhost", "queue": "object"},
    Kind.EXCHANGE: {"vhost": "vhost", "exchange": "object"},
    Kind.VHOST: {"vhost": "vhost"},
    Kind.NODE: {"rabbitmq_node": "object"},
    Kind.BROKER: {},
}
# Labels with these words identify a scrape target. Dropping another matcher could widen a rule to all queues.
_TARGET_WORD: Final = re.compile(
    r"job|service|namespace|cluster|env|environment|app|application|release|container|endpoint|region|zone|dc|"
    r"datacenter|site|stage|project|tenant|team|kubernetes|k8s|prometheus|self|instance|pod|node|host|hostname"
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


def convert_matchers(kind: Kind, matchers: Collection[Matcher]) -> tuple[list[dict[str, str]], list[Matcher]]:
    """Return the `vhost` and `object` of each rule that the matchers require, and the matchers that were dropped."""
    scopes: list[dict[str, str]] = [{}]
    dropped = []
    for matcher in sorted(matchers):
        if field := SCOPE_LABELS[kind].get(matcher.label):
            globs = _convert_to_globs(matcher)
            if field in scopes[0]:
                raise NotConvertibleError(f"A rule has one {matcher.label} pattern, but there are several matchers.")
            scopes = [{**scope, field: glob} for scope in scopes for glob in globs]
        elif any(map(_TARGET_WORD.fullmatch, matcher.label.lower().split("_"))):
            dropped.append(matcher)
        else:
            raise NotConvertibleError(f"Warren can't filter this metric by {matcher}. Remove the matcher if you can.")
    return scopes, dropped


def _convert_to_globs(matcher: Matcher) -> list[str]:
    if UNRENDERED in matcher.value:
        raise NotConvertibleError(UNRENDERED_REASON)
    if matcher.operator.startswith("!"):
        raise NotConvertibleError(f"A name pattern can't exclude names, as {matcher} does. List the names to include.")
    globs = [escape_glob(matcher.value)] if matcher.operator == "=" else convert_regex(matcher.value)
    if "" in globs:
        raise NotConvertibleError(f"A name pattern can't select an empty name, as {matcher} does.")
    return globs
