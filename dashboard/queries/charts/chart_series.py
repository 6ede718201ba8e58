"""From a chart's address to what may be read: the object of each series, as far as the person sees it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.charts.address import ChartedMeasure, Top
from dashboard.charts.chart_axes import ChartLine
from dashboard.charts.charted_measures import measures_of
from dashboard.formats import visible
from dashboard.queries.charts.series import Subject
from dashboard.queries.figures.facts import BrokerFacts


@dataclass(frozen=True, slots=True)
class ReadableSeries:
    """A series that can be read: `subject` is its one object, or the vhosts that it is summed over."""

    source: ChartedMeasure
    subject: Subject
    broker: str
    # What it is of, as people read it: `orders`, `shop, sum over 3 vhosts`; `queue orders` beside an exchange `orders`.
    of: str
    # The list that it came from; None: it is named by itself.
    top: Top | None = None

    @property
    def where(self) -> str:
        """The vhost (of what is in one) and the broker."""
        in_vhost = self.source.kind in {Kind.QUEUE, Kind.EXCHANGE}
        return f"{visible(self.source.vhost)} · {self.broker}" if in_vhost else self.broker


def find(
    rights: Rights, facts: Mapping[int, BrokerFacts], sources: Sequence[tuple[ChartedMeasure, Top | None]]
) -> tuple[list[ReadableSeries], list[str]]:
    """Return what the person sees of some series, and a sentence for each that there is not, or not for them.

    The two are not told apart, neither by words nor by what is asked of the database.
    """
    slots = _slots(source for source, _ in sources)
    readable: list[ReadableSeries] = []
    problems: list[str] = []
    for source, top in sources:
        broker = facts.get(source.broker_id)
        if broker is None:
            problems.append(f"Broker {source.broker_id} does not exist, or you don’t have access to it.")
        elif source.kind is Kind.BROKER:
            _add_broker(broker, source, readable, problems)
        else:
            slot = slots.get(_place(source)) if _sees(rights, broker, source) else None
            if slot is None:
                problems.append(
                    f"{broker.name} has no {source.kind.value} “{visible(source.name or source.vhost)}”"
                    f"{f' in vhost “{visible(source.vhost)}”' if source.name else ''} that you have access to."
                )
                continue
            subject = Subject(broker.id, source.kind, (slot,), (source.measure,))
            readable.append(ReadableSeries(source, subject, broker.name, named(source, broker.name), top))
    return _with_kinds(readable), list(dict.fromkeys(problems))


def _with_kinds(readable: Sequence[ReadableSeries]) -> list[ReadableSeries]:
    """Put the kind before a name that objects of different kinds share: `queue orders`, `exchange orders`."""
    kinds: dict[str, set[Kind]] = {}
    for series in readable:
        kinds.setdefault(series.of, set()).add(series.source.kind)
    return [
        replace(series, of=f"{series.source.kind.value} {series.of}") if len(kinds[series.of]) > 1 else series
        for series in readable
    ]


def named(source: ChartedMeasure, broker: str) -> str:
    """Return what a series is of, without saying where that is."""
    if source.kind is Kind.BROKER:
        return broker
    return visible(source.vhost if source.kind is Kind.VHOST else source.name)


def lines_of(readable: Sequence[ReadableSeries]) -> list[ChartLine]:
    """Return the lines of a chart, named as briefly as tells them apart."""
    brokers = len({series.source.broker_id for series in readable}) > 1
    vhosts = len({(series.source.broker_id, series.source.vhost) for series in readable if series.source.vhost}) > 1
    lines = []
    for number, series in enumerate(readable):
        measure = measures_of(series.subject.kind)[series.source.measure]
        parts = [measure.word, series.of]
        if vhosts and series.source.kind in {Kind.QUEUE, Kind.EXCHANGE}:
            parts.append(visible(series.source.vhost))
        if brokers and series.source.kind is not Kind.BROKER:
            parts.append(series.broker)
        lines.append(ChartLine(f"s{number}", " · ".join(parts), measure))
    return lines


def _add_broker(
    broker: BrokerFacts, source: ChartedMeasure, readable: list[ReadableSeries], problems: list[str]
) -> None:
    if broker.sees_all_vhosts:
        subject = Subject(broker.id, Kind.BROKER, (0,), (source.measure,))
        readable.append(ReadableSeries(source, subject, broker.name, broker.name))
        return
    if source.measure not in measures_of(Kind.VHOST):
        word = measures_of(Kind.BROKER)[source.measure].word
        problems.append(f"{word} requires access to all of {broker.name}. You can see only some vhosts.")
        return
    slots = tuple(broker.vhost_slots.tolist())
    of = f"{broker.name}, sum over {len(slots)} vhost{'' if len(slots) == 1 else 's'}"
    readable.append(ReadableSeries(source, Subject(broker.id, Kind.VHOST, slots, (source.measure,)), broker.name, of))


def _sees(rights: Rights, broker: BrokerFacts, source: ChartedMeasure) -> bool:
    return broker.sees_all_vhosts if source.kind is Kind.NODE else rights.sees_vhost(broker.id, source.vhost)


_Place = tuple[int, str, str, str]


def _place(source: ChartedMeasure) -> _Place:
    """Return where the registry has an object: it names a vhost as an object without a vhost."""
    vhost, name = ("", source.vhost) if source.kind is Kind.VHOST else (source.vhost, source.name)
    return source.broker_id, source.kind.value, vhost, name


def _slots(sources: Iterable[ChartedMeasure]) -> dict[_Place, int]:
    places = {_place(source) for source in sources if source.kind is not Kind.BROKER}
    slots: dict[_Place, int] = {}
    for broker_id, kind in sorted({place[:2] for place in places}):
        names = {place[3] for place in places if place[:2] == (broker_id, kind)}
        rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, name__in=names)
        for vhost, name, slot in rows.values_list("vhost", "name", "slot"):
            slots[broker_id, kind, vhost, name] = slot
    return slots
