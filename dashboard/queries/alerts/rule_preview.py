"""What a rule that is not switched on yet would do now: of the one in the form, and of the templates."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.document import rule_of
from brokers.alerts.models import AlertSeverity, Rule
from brokers.alerts.templates import TEMPLATES
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.formats import visible
from dashboard.queries.alerts.current_values import Matches, matches
from dashboard.queries.alerts.firing import value_text
from dashboard.queries.alerts.rule_words import PLURALS, Expression, expression, plural
from dashboard.queries.wording import and_more

_NAMED = 3


@dataclass(frozen=True, slots=True)
class Preview:
    """What a rule watches now, and what it says of that. `names` are the first of all, `hits` of those that meet it."""

    kind: Kind
    count: int
    names: tuple[str, ...]
    unknown: int
    hit: int
    hits: tuple[tuple[str, str], ...]

    @property
    def watches(self) -> str:
        """Say how many objects match: `Applies to 7 queues: payments.capture, payments.refund and 5 more.`"""
        if not self.count:
            return f"No matching {PLURALS[self.kind]}."
        return f"Applies to {plural(self.kind, self.count)}: {and_more(self.names, self.count)}."

    @property
    def would(self) -> str:
        """Say in a sentence for which of them the condition holds."""
        if self.hit:
            return f"The condition is currently met by {self._hits}."
        return "The condition is not currently met." if self.count > self.unknown else ""

    @property
    def says(self) -> str:
        """Say briefly for which of them the condition holds."""
        if not self.count:
            return f"No matching {PLURALS[self.kind]}"
        if self.unknown == self.count:
            return "No data"
        if not self.hit:
            return "No current matches"
        return f"Currently matches {self._hits}"

    @property
    def _hits(self) -> str:
        named = [f"{name} ({value})" if value else name for name, value in self.hits]
        return f"{plural(self.kind, self.hit)}: {and_more(named, self.hit)}"


def preview(rule: Rule, brokers: Iterable[Broker], now_ms: int) -> Preview:
    """Return what a rule, stored or not, watches and finds now."""
    count = unknown = hit = 0
    names: list[str] = []
    hits: list[tuple[str, str]] = []
    for watched in matches(compile_rule(rule), brokers, now_ms):
        count += len(watched.objects)
        unknown += int(np.isnan(watched.values).sum())
        hit += int(watched.met.sum())
        names += [_name(watched, place) for place in range(min(len(watched.objects), _NAMED - len(names)))]
        met = np.flatnonzero(watched.met)[: _NAMED - len(hits)].tolist()
        texts = ["" if rule.states else value_text(rule, float(watched.values[place])) for place in met]
        hits += [(_name(watched, place), text) for place, text in zip(met, texts, strict=True)]
    return Preview(Kind(rule.kind), count, tuple(names), unknown, hit, tuple(hits))


def _name(watched: Matches, place: int) -> str:
    candidate = watched.objects[place]
    return visible(candidate.name) if candidate else watched.broker.name


@dataclass(frozen=True, slots=True)
class Offer:
    """A template that is not in use. `number` is its place in the list of templates."""

    number: int
    name: str
    why: str
    fires: Expression
    severity: AlertSeverity
    preview: Preview
    is_recommended: bool

    @property
    def group(self) -> str:
        """The heading that it is listed under."""
        return {Kind.QUEUE: "Queues", Kind.NODE: "Nodes"}.get(self.preview.kind, "Brokers and vhosts")


def offers(brokers: Iterable[Broker], now_ms: int) -> list[Offer]:
    """Return the templates of whose name there is no rule, with what each would say now."""
    used, brokers = set(Rule.objects.values_list("name", flat=True)), list(brokers)
    unused = []
    for number, template in enumerate(TEMPLATES):
        document = template.document
        if document.name not in used:
            rule = rule_of(document)
            outlook = preview(rule, brokers, now_ms)
            fires = expression(rule)
            unused.append(
                Offer(number, document.name, template.why, fires, document.severity, outlook, template.is_problem)
            )
    return sorted(unused, key=lambda offer: offer.group, reverse=True)
