"""Searches by name for objects that the user can add to a chart."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from heapq import nsmallest
from operator import itemgetter

from brokers.core.text.formats import format_display_name
from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from brokers.registry.slots import KnownObject
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_metrics import MetricStyle, get_all_chartable_metrics, list_object_kinds_with_metric
from dashboard.charts.plots.chart_url import MOST_SERIES, ChartSeries, ChartUrl, TopRanking
from dashboard.charts.queries.cards import append_query_params
from dashboard.charts.queries.chart_series import get_object_name
from dashboard.charts.queries.list_candidates import Candidates, build_series, find_candidates, get_vhost
from dashboard.charts.queries.page import build_chart_page_url
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.name_match import compute_match_quality_with_location, sanitize_search_text

SHOWN = 10
USUAL_MEASURE = "ready"
_SIZES = (Kind.BROKER, Kind.VHOST, Kind.NODE, Kind.EXCHANGE, Kind.QUEUE)
# The sort key, the series and its broker.
_Match = tuple[tuple[object, ...], ChartSeries, VisibleBrokerState]
_ICONS = {
    Kind.BROKER: "broker",
    Kind.NODE: "pulse",
    Kind.VHOST: "fleet",
    Kind.EXCHANGE: "exchange",
    Kind.QUEUE: "queue",
}


@dataclass(frozen=True, slots=True)
class PickerOption:
    """An object that can be added to the chart. `url` is the page with the object added and the search kept."""

    word: str
    kind: str
    icon: str
    where: str
    url: str
    is_added: bool


@dataclass(frozen=True, slots=True)
class PickerResult:
    """The best matches for a search, and the total number of matches."""

    search: str
    measure: MetricStyle
    picks: tuple[PickerOption, ...]
    total: int
    is_chart_full: bool

    @property
    def omitted_count(self) -> int:
        return self.total - len(self.picks)


def get_metric_or_default(name: str) -> MetricStyle:
    measures = get_all_chartable_metrics()
    return measures.get(name) or measures[USUAL_MEASURE]


def search_objects_to_add_to_chart(
    rights: Rights, brokers: Sequence[VisibleBrokerState], address: ChartUrl, name: str, text: str
) -> PickerResult:
    """Search for objects that have the metric `name`. Those in the chart's brokers and vhosts come first.

    If `text` is empty, all names match, and the results are ordered by type, from brokers to queues.
    """
    measure, text = get_metric_or_default(name), sanitize_search_text(text)
    scopes = {(top.broker_id, top.vhost) for top in address.tops}
    scopes |= {(source.broker_id, source.vhost or None) for source in address.sources}
    matches: list[_Match] = []
    total = 0
    for broker in brokers:
        vhosts = {vhost for broker_id, vhost in scopes if broker_id in {None, broker.id}}
        for kind in list_object_kinds_with_metric(measure.name):
            everything = TopRanking(SHOWN, measure.name, "last", kind, broker.id, selection=NameSelection(("*",)))
            candidates = find_candidates(rights, broker, everything)
            if text:
                found = list(_iter_name_matches(candidates, text))
            else:
                # Only the first few names of each part can be among the results.
                parts = [find_candidates(rights, broker, replace(everything, vhost=vhost)) for vhost in vhosts if vhost]
                first = {one.slot: one for part in (candidates, *parts) for one in part.list_by_name(SHOWN)}
                found = [((_SIZES.index(kind), 0), one) for one in first.values()]
            total += len(found) if text else len(candidates.slots)
            keyed = (
                ((not _is_in_scope(kind, one, vhosts), relevance, one.name.casefold(), one.vhost), one)
                for relevance, one in found
            )
            matches += [
                (key, build_series(everything, broker.id, one), broker)
                for key, one in nsmallest(SHOWN, keyed, key=itemgetter(0))
            ]
    search = {"measure": measure.name, "q": text}
    picks = tuple(
        PickerOption(
            get_object_name(source, broker.name),
            source.kind.value,
            _ICONS[source.kind],
            _describe_location(source, broker),
            append_query_params(build_chart_page_url(address.with_series(source)), search),
            source in address.sources,
        )
        for _, source, broker in nsmallest(SHOWN, matches, key=itemgetter(0))
    )
    return PickerResult(text, measure, picks, total, len(address.sources) >= MOST_SERIES)


def _iter_name_matches(candidates: Candidates, text: str) -> Iterator[tuple[tuple[int, int], KnownObject]]:
    """Yield each match after its sort key, which puts better matches and shorter names first."""
    for one in candidates.list_by_name():
        quality = compute_match_quality_with_location(one.name, (one.vhost, candidates.broker.name), text)
        if quality is not None:
            yield (quality, len(one.name)), one


def _is_in_scope(kind: Kind, known: KnownObject, vhosts: set[str | None]) -> bool:
    """`vhosts` holds the charted vhosts of the object's broker, and None if the whole broker is charted."""
    if kind in {Kind.BROKER, Kind.NODE}:
        return bool(vhosts)
    return None in vhosts or get_vhost(kind, known) in vhosts


def _describe_location(source: ChartSeries, broker: VisibleBrokerState) -> str:
    if source.kind is Kind.BROKER:
        return "whole broker" if broker.sees_all_vhosts else "total of your vhosts"
    in_vhost = source.kind in {Kind.QUEUE, Kind.EXCHANGE}
    return f"{format_display_name(source.vhost)} · {broker.name}" if in_vhost else broker.name
