"""What stands around the chart on its page: the list of its series, and where to begin when there are none."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard.charts.address import MOST_SERIES, MOST_TOPS, ChartAddress, ChartedMeasure, Top
from dashboard.charts.charted_measures import NEVER
from dashboard.formats import visible
from dashboard.queries.charts.chart_series import ReadableSeries
from dashboard.queries.charts.page import ChartPage, page_url
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.queues.addresses import queue_url, queues_url

_NOTHING = "No data for this time range."
_NEVER = "No data for this time range, or the backlog was not shrinking."
# So many brokers are offered to begin with.
_STARTERS = 6
# So many vhosts of a broker stand in the form of top lists.
_PLACES = 200


@dataclass(frozen=True, slots=True)
class SeriesRow:
    """One series in the list under the chart. `style` ends its colour's class; empty where it is not drawn."""

    key: str
    style: str
    measure: str
    says: str
    unit: str
    of: str
    where: str
    # Why nothing of it is known, where nothing is.
    why: str
    url: str
    # The chart without it; empty for one that came from a top list.
    less_url: str


@dataclass(frozen=True, slots=True)
class Starter:
    """A chart to begin with."""

    word: str
    url: str


def series_rows(chart: ChartPage) -> list[SeriesRow]:
    """Return the chart's series in their order."""
    reasons = {facts.id: facts.unknown for facts in chart.brokers}
    styles = {trace.metric: trace.style for trace in chart.figure.traces}
    return [
        SeriesRow(
            key=line.key,
            style=styles.get(line.key, ""),
            measure=line.measure.word,
            says=line.measure.says,
            unit=line.measure.unit,
            of=series.of,
            where=series.where if series.source.kind is not Kind.BROKER else "",
            why=why_measure(series.subject.kind, series.source.measure, reasons.get(series.source.broker_id, {}))
            or (_NEVER if line.measure.missing == NEVER else _NOTHING),
            url=object_url(series),
            less_url="" if series.top else page_url(chart.address.without(series.source)),
        )
        for line, series in zip(chart.lines, chart.series, strict=True)
    ]


def object_url(series: ReadableSeries) -> str:
    """Return the page of what a series is of."""
    source = series.source
    if source.kind is Kind.QUEUE:
        return queue_url(source.broker_id, source.vhost, source.name)
    if source.kind is Kind.VHOST:
        return queues_url(source.broker_id, vhost=source.vhost)
    return reverse("pages:broker", args=[source.broker_id])


def scope_tops(brokers: Sequence[BrokerFacts], broker: str, vhost: str) -> tuple[Top, ...]:
    """Return the first chart of a scope: its deepest queues. `broker` is an ID, or empty for all brokers."""
    selected = [
        facts
        for facts in brokers
        if broker in {"", str(facts.id)} and (not vhost or any(entry.name == vhost for entry in facts.vhosts))
    ][:MOST_TOPS]
    number = 5 if len(selected) == 1 else MOST_SERIES // MOST_TOPS
    return tuple(Top(number, "ready", "max", Kind.QUEUE, facts.id, vhost or None) for facts in selected)


def starters(brokers: Sequence[BrokerFacts], address: ChartAddress) -> list[Starter]:
    """Return charts of the brokers that a person sees, to begin with."""
    links = []
    for broker in brokers[:_STARTERS]:
        flow = ("publish_rate", "deliver_rate", "ack_rate", "ready")
        chart = ChartAddress(
            tuple(ChartedMeasure(name, Kind.BROKER, broker.id) for name in flow), window=address.window
        )
        links.append(Starter(f"Rates and backlog on {broker.name}", page_url(chart)))
    return links


def top_places(brokers: Sequence[BrokerFacts]) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return what top lists can be of, a group a broker: words and the form's value (`queue:1:%2F`)."""
    groups = []
    for broker in brokers:
        kinds = (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST, *((Kind.NODE,) if broker.sees_all_vhosts else ()))
        places = [(f"All {kind.value}s on {broker.name}", f"{kind.value}:{broker.id}") for kind in kinds]
        for vhost in broker.vhosts[:_PLACES]:
            place = f"{broker.id}:{quote(vhost.name, safe='')}"
            places += [
                (f"{kind.value.capitalize()}s in {visible(vhost.name)}", f"{kind.value}:{place}") for kind in kinds[:2]
            ]
        groups.append((broker.name, places))
    return groups
