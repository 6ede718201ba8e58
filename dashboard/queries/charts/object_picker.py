"""What can be added to a chart: objects by a part of their name, in what a person sees, that have the measure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from heapq import nsmallest

from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.charts.address import RANKED, ChartAddress, ChartedMeasure
from dashboard.charts.charted_measures import MeasureStyle, all_measures, kinds_with, measures_of
from dashboard.formats import visible
from dashboard.queries.charts.page import page_url
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.find.name_match import LONGEST, Nearness, answers

SHOWN = 12
USUAL_MEASURE = "ready"
_ICONS = {
    Kind.BROKER: "broker",
    Kind.NODE: "pulse",
    Kind.VHOST: "fleet",
    Kind.EXCHANGE: "exchange",
    Kind.QUEUE: "queue",
}


@dataclass(frozen=True, slots=True)
class Pick:
    """One object that can be added: `url` is the chart with it; empty where it is drawn already."""

    word: str
    kind: str
    icon: str
    where: str
    url: str


@dataclass(frozen=True, slots=True)
class PickerResult:
    """What answers: the best few, and how many there are."""

    search: str
    measure: MeasureStyle
    picks: tuple[Pick, ...]
    total: int

    @property
    def more(self) -> int:
        """Those that are not shown."""
        return self.total - len(self.picks)


def measure_of(name: str) -> MeasureStyle:
    """Return a measure, the usual one where there is none of that name."""
    measures = all_measures()
    return measures.get(name) or measures[USUAL_MEASURE]


def grouped() -> list[tuple[str, list[MeasureStyle]]]:
    """Return the measures to choose from, by what has them: queues first, each where it is first had."""
    groups: list[tuple[str, list[MeasureStyle]]] = []
    listed: set[str] = set()
    for kind in (Kind.QUEUE, Kind.VHOST, Kind.EXCHANGE, Kind.BROKER, Kind.NODE):
        unlisted = [measure for name, measure in measures_of(kind).items() if name not in listed]
        listed |= {measure.name for measure in unlisted}
        by_kinds: dict[str, list[MeasureStyle]] = {}
        for measure in unlisted:
            by_kinds.setdefault(", ".join(f"{owner.value}s" for owner in kinds_with(measure.name)), []).append(measure)
        groups += [(words.capitalize(), measures) for words, measures in by_kinds.items()]
    return groups


def ranked_measures() -> list[MeasureStyle]:
    """Return the measures that a top list can be of."""
    return [measure for measure in all_measures().values() if any(kind in RANKED for kind in kinds_with(measure.name))]


def pick(rights: Rights, facts: Mapping[int, BrokerFacts], address: ChartAddress, name: str, text: str) -> PickerResult:
    """Return what has a measure and answers `text`; everything does where it is empty, the largest kinds first."""
    measure = measure_of(name)
    text = text[:LONGEST].encode("utf-8", "replace").decode().strip()
    kinds = kinds_with(measure.name)
    candidates = list(_candidates(rights, facts, kinds, measure.name, text))
    best = nsmallest(SHOWN, candidates, key=_by_nearness if text else _by_size)
    picks = tuple(
        Pick(
            visible(word),
            source.kind.value,
            _ICONS[source.kind],
            where,
            "" if source in address.sources else page_url(address.with_source(source)),
        )
        for _, source, word, where in best
    )
    return PickerResult(text, measure, picks, len(candidates))


_Candidate = tuple[Nearness, ChartedMeasure, str, str]
_SIZES = (Kind.BROKER, Kind.VHOST, Kind.NODE, Kind.EXCHANGE, Kind.QUEUE)


def _by_nearness(candidate: _Candidate) -> tuple[object, ...]:
    near, _, word, where = candidate
    return near, len(word), word.casefold(), where


def _by_size(candidate: _Candidate) -> tuple[object, ...]:
    _, source, word, where = candidate
    return _SIZES.index(source.kind), word.casefold(), where


def _candidates(
    rights: Rights, facts: Mapping[int, BrokerFacts], kinds: tuple[Kind, ...], measure: str, text: str
) -> Iterator[_Candidate]:
    for broker in facts.values():
        for kind, vhost, name in _objects(rights, broker, kinds):
            word = broker.name if kind is Kind.BROKER else vhost if kind is Kind.VHOST else name
            near = answers(word, (vhost, broker.name), text) if text else Nearness.EXACT
            if near is None:
                continue
            where = f"{visible(vhost)} · {broker.name}" if kind in {Kind.QUEUE, Kind.EXCHANGE} else broker.name
            if kind is Kind.BROKER:
                where = "whole broker" if broker.sees_all_vhosts else "total of your vhosts"
            yield near, ChartedMeasure(measure, kind, broker.id, vhost, name), word, where


def _objects(rights: Rights, broker: BrokerFacts, kinds: tuple[Kind, ...]) -> Iterator[tuple[Kind, str, str]]:
    if Kind.BROKER in kinds and (broker.sees_all_vhosts or Kind.VHOST in kinds):
        yield Kind.BROKER, "", ""
    if Kind.VHOST in kinds:
        yield from ((Kind.VHOST, vhost.name, "") for vhost in broker.vhosts)
    if Kind.NODE in kinds:
        yield from ((Kind.NODE, "", node.name) for node in broker.nodes)
    sees = cache(rights.vhost_test(broker.id))
    for kind in {Kind.QUEUE, Kind.EXCHANGE} & set(kinds) if broker.snapshot else ():
        objects = broker.snapshot.table(kind).objects if broker.snapshot else []
        yield from ((kind, entry.vhost, entry.name) for entry in objects if sees(entry.vhost))
