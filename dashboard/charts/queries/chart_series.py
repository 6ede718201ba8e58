"""Resolves the series named in a chart URL to objects that the user is allowed to see."""

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from brokers.core.text.formats import format_display_name
from brokers.core.units.plurals import pluralize
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_axes import ChartLine
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartSeries
from dashboard.charts.queries.series import ChartTarget
from dashboard.common.metrics.facts import VisibleBrokerState


@dataclass(frozen=True, slots=True)
class ReadableSeries:
    """A chart series that the user may view. It plots either a single object or the sum of several vhosts."""

    source: ChartSeries
    subject: ChartTarget
    broker: str
    # The object's display name, such as `orders`, `queue orders` or `shop, sum over 3 vhosts`.
    of: str
    # Whether the series is a member of a list, and was not added individually.
    is_listed: bool = False
    is_deleted: bool = False

    @property
    def location(self) -> str:
        """The object's location: its vhost, if it has one, and its broker."""
        in_vhost = self.source.kind in {Kind.QUEUE, Kind.EXCHANGE}
        return f"{format_display_name(self.source.vhost)} · {self.broker}" if in_vhost else self.broker


def resolve_requested_series(
    rights: Rights,
    facts: Mapping[int, VisibleBrokerState],
    sources: Sequence[ChartSeries],
    listed: Mapping[ChartSeries, int | None],
) -> tuple[list[ReadableSeries], list[str]]:
    """Look up the requested chart series, and return the accessible ones and a list of error messages.

    An object that the user may not see gets the same error message as one that doesn't exist, so that its existence
    isn't revealed. `listed` holds the members of the chart's lists, with their object IDs if known.
    """
    slots, deleted = _load_object_ids([*sources, *(source for source, slot in listed.items() if slot is None)])
    slots |= {_get_object_lookup_key(source): slot for source, slot in listed.items() if slot is not None}
    readable: list[ReadableSeries] = []
    problems: list[str] = []
    for source in dict.fromkeys((*sources, *listed)):
        broker = facts.get(source.broker_id)
        if broker is None:
            problems.append(describe_missing_broker(source.broker_id))
        elif source.kind is Kind.BROKER:
            _append_broker_series_or_error(broker, source, readable, problems)
        else:
            slot = slots.get(_get_object_lookup_key(source)) if _can_see_object(rights, broker, source) else None
            if slot is None:
                problems.append(
                    f"{broker.name} has no {source.kind.value} “{format_display_name(source.name or source.vhost)}”"
                    f"{f' in vhost “{format_display_name(source.vhost)}”' if source.name else ''} that you have "
                    "access to."
                )
                continue
            subject = ChartTarget(broker.id, source.kind, (slot,), (source.measure,))
            name, is_deleted = get_object_name(source, broker.name), _get_object_lookup_key(source) in deleted
            readable.append(ReadableSeries(source, subject, broker.name, name, is_deleted=is_deleted))
    readable = [series if series.source in sources else replace(series, is_listed=True) for series in readable]
    return _add_object_type_to_ambiguous_names(readable), list(dict.fromkeys(problems))


def describe_missing_broker(broker_id: int) -> str:
    return f"Broker {broker_id} does not exist, or you don’t have access to it."


def _add_object_type_to_ambiguous_names(readable: Sequence[ReadableSeries]) -> list[ReadableSeries]:
    """Add the object type to ambiguous names, so that a queue and a vhost named `orders` can be told apart."""
    kinds: dict[str, set[Kind]] = {}
    for series in readable:
        kinds.setdefault(series.of, set()).add(series.source.kind)
    return [
        replace(series, of=f"{series.source.kind.value} {series.of}") if len(kinds[series.of]) > 1 else series
        for series in readable
    ]


def get_object_name(source: ChartSeries, broker: str) -> str:
    """Return the name of a series' object, without its location."""
    if source.kind is Kind.BROKER:
        return broker
    return format_display_name(source.vhost if source.kind is Kind.VHOST else source.name)


def build_chart_lines(
    readable: Sequence[ReadableSeries], ambiguous: Container[ChartSeries], sums: Sequence[ChartLine] = ()
) -> list[ChartLine]:
    """Return a chart line for each series. A name has only the parts that are needed to tell the lines apart.

    The series in `ambiguous` always get their vhost. `sums` are the chart's other lines.
    """
    has_many_metrics = len({series.source.measure for series in readable} | {line.measure.name for line in sums}) > 1
    has_one_object = not sums and len({_get_object_lookup_key(series.source) for series in readable}) == 1
    lines = []
    for number, series in enumerate(readable):
        source = series.source
        measure = get_chartable_metrics(series.subject.kind)[source.measure]
        parts = [measure.word] if has_many_metrics else []
        if series.is_listed or not (has_many_metrics and has_one_object):
            parts.append(series.of)
        namesakes = [other.source for other in readable if other.of == series.of]
        if source in ambiguous or any(other.vhost != source.vhost for other in namesakes):
            parts.append(format_display_name(source.vhost))
        if any(other.broker_id != source.broker_id for other in namesakes):
            parts.append(series.broker)
        name = " · ".join(parts) + (" (deleted)" if series.is_deleted else "")
        lines.append(ChartLine(_get_line_key(series, number), name, measure))
    return lines


def _get_line_key(series: ReadableSeries, position: int) -> str:
    """Key a list's member by its object, because its position can change between a page and its live update."""
    if not series.is_listed:
        return f"s{position}"
    source = series.source
    slot = 0 if source.kind is Kind.BROKER else series.subject.slots[0]
    return f"{source.kind.value}-{source.broker_id}-{slot}-{source.measure}"


def _append_broker_series_or_error(
    broker: VisibleBrokerState, source: ChartSeries, readable: list[ReadableSeries], problems: list[str]
) -> None:
    if broker.sees_all_vhosts:
        subject = ChartTarget(broker.id, Kind.BROKER, (0,), (source.measure,))
        readable.append(ReadableSeries(source, subject, broker.name, broker.name))
        return
    if source.measure not in get_chartable_metrics(Kind.VHOST):
        word = get_chartable_metrics(Kind.BROKER)[source.measure].word
        problems.append(f"{word} requires access to all of {broker.name}. You can see only some vhosts.")
        return
    slots = tuple(broker.vhost_slots.tolist())
    of = f"{broker.name}, sum over {len(slots)} {pluralize('vhost', len(slots))}"
    readable.append(
        ReadableSeries(source, ChartTarget(broker.id, Kind.VHOST, slots, (source.measure,)), broker.name, of)
    )


def _can_see_object(rights: Rights, broker: VisibleBrokerState, source: ChartSeries) -> bool:
    return broker.sees_all_vhosts if source.kind is Kind.NODE else rights.can_see_vhost(broker.id, source.vhost)


_Place = tuple[int, str, str, str]


def _get_object_lookup_key(source: ChartSeries) -> _Place:
    vhost, name = ("", source.vhost) if source.kind is Kind.VHOST else (source.vhost, source.name)
    return source.broker_id, source.kind.value, vhost, name


def _load_object_ids(sources: Iterable[ChartSeries]) -> tuple[dict[_Place, int], set[_Place]]:
    """Return the IDs of the objects, and which of them have been deleted."""
    places = {_get_object_lookup_key(source) for source in sources if source.kind is not Kind.BROKER}
    slots: dict[_Place, int] = {}
    deleted: set[_Place] = set()
    for broker_id, kind in sorted({place[:2] for place in places}):
        names = {place[3] for place in places if place[:2] == (broker_id, kind)}
        rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, name__in=names)
        for vhost, name, slot, gone_ms in rows.values_list("vhost", "name", "slot", "gone_ms"):
            slots[broker_id, kind, vhost, name] = slot
            if gone_ms is not None:
                deleted.add((broker_id, kind, vhost, name))
    return slots, deleted
