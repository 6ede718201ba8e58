"""The Charts page, which plots any combination of metrics. The chart's settings are all stored in the URL."""

import datetime as dt
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.core.units.patterns import escape_glob
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.rights import get_request_rights
from dashboard.accounts.rule_access import may_create_rules
from dashboard.charts.forms import DisplayForm, ListForm, MetricForm
from dashboard.charts.plots.chart_axes import KEY
from dashboard.charts.plots.chart_url import COMPARES, MOST_SERIES, ChartUrl, TopRanking, parse_chart_url
from dashboard.charts.plots.series_csv import generate_series_csv
from dashboard.charts.queries.cards import append_query_params
from dashboard.charts.queries.list_candidates import find_candidates
from dashboard.charts.queries.object_picker import PickerResult, search_objects_to_add_to_chart
from dashboard.charts.queries.page import (
    ChartPage,
    build_chart_page,
    build_chart_page_url,
    build_charts_for_page,
    build_points_response,
    can_show_usual_range,
    read_columns_for_export,
)
from dashboard.charts.queries.scope import parse_page_scope
from dashboard.charts.queries.series_list import build_default_list, build_editor_rows, list_suggested_charts
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.common.queues.selection_form import summarize_matches
from dashboard.common.queues.visible_patterns import build_pattern_check
from dashboard.core.in_place import REFRESH_HEADER
from dashboard.core.responses import CSV, build_download_response
from dashboard.teams.queries.directory import VisibleTeams
from dashboard.timeline.forms.note import NoteForm
from dashboard.timeline.views import notes as chart_notes

_DISPLAY_TAB = {"tab": "display"}


@require_http_methods(["GET", "HEAD", "POST"])
def charts_view(request: HttpRequest) -> HttpResponse:
    """Show a chart, or add a note to it on POST.

    If the URL specifies no series, the chart shows the longest queues in the selected broker and vhost.
    """
    rights, now_ms, zone = get_request_rights(request), clock.now_ms(), timezone.get_current_timezone()
    address = _parse_chart_query(request)
    brokers = list_broker_states(rights, now_ms)
    list_form = _build_list_form(request, address, brokers)
    if list_form is not None and list_form.is_valid():
        return redirect(build_chart_page_url(list_form.build_chart_url()))
    display_form = DisplayForm(request.GET.dict() if "show_as" in request.GET else None, address)
    if display_form.is_valid():
        return redirect(append_query_params(build_chart_page_url(display_form.address), _DISPLAY_TAB))
    broker, vhost = request.GET.get("broker", ""), request.GET.get("vhost", "")
    if (broker or vhost) and not address.sources and not address.tops:
        default = build_default_list(brokers, broker, vhost)
        if default is None:
            return redirect(build_chart_page_url(address))
        address = address.with_top_ranking(default)
    if request.method != "POST" and any(request.GET.get(name) != text for name, text in address.window_params.items()):
        # Replace local times by timestamps, so that the URL works in every time zone.
        return redirect(build_chart_page_url(address))
    chart = build_chart_page(
        rights, address, zone, now_ms, brokers=brokers, wait_for_ranking=REFRESH_HEADER in request.headers
    )
    initial = {"scope": str(chart.brokers[0].id)} if len(chart.brokers) == 1 else {}
    form = NoteForm(rights, brokers, request.POST if request.method == "POST" else None, initial=initial)
    if form.is_valid() and form.save(get_request_actor(request)):
        return redirect(chart_notes.build_chart_url(request.GET))
    is_blank, chart_url = not address.sources and not address.tops, build_chart_page_url(address)
    is_display_tab = request.GET.get("tab") == "display" and not is_blank
    tab = "list" if list_form is not None else "display" if is_display_tab else "series"
    picked = _search_objects(request, address, brokers) if tab == "series" else None
    context: dict[str, Any] = {
        "form": form,
        "address": request.GET.urlencode(),
        "shown": chart,
        "is_blank": is_blank,
        # A blank chart has no time picker to report an invalid range.
        "problems": [*chart.problems, *([chart.window.problem] if is_blank and chart.window.problem else [])],
        "charts": build_charts_for_page(chart, timezone.get_current_timezone_name()),
        "rows": build_editor_rows(rights, chart),
        "params": {"address": address.query(chart.window.query)},
        "export_query": chart.url_params_with_top_n_expanded.query(chart.window.query),
        "rights": rights,
        "may_create_rules": may_create_rules(rights),
        "brokers": brokers,
        "tab": tab,
        "chart_url": chart_url,
        "list_url": append_query_params(chart_url, {"list": request.GET.get("list", "new")}),
        "list_form": list_form,
        "display_url": append_query_params(chart_url, _DISPLAY_TAB),
        "display_form": display_form,
        "can_show_usual": can_show_usual_range(chart.series),
        "picked": picked,
        "metric_form": picked and MetricForm(picked.measure.name),
        "starters": list_suggested_charts(brokers, address) if is_blank else [],
        "compares": _build_period_comparison_links(address),
        "then": COMPARES[address.compare][0] if address.compare else "",
        "hidden": [*address.params, *address.window_params.items()],
    }
    return render(request, "charts/explore/page.html", context, status=422 if form.errors else 200)


@require_safe
def search_chart_series(request: HttpRequest) -> HttpResponse:
    """Render the series that match the search text and can be added to the chart."""
    brokers = list_broker_states(get_request_rights(request), clock.now_ms())
    picked = _search_objects(request, _parse_chart_query(request), brokers)
    return render(request, "charts/explore/picked.html", {"picked": picked})


@require_safe
def chart_points_json(request: HttpRequest) -> HttpResponse:
    """Return the chart's points as JSON, for the time range in the URL."""
    return JsonResponse(build_points_response(_load_chart_page(request)))


@require_safe
def export_chart_csv(request: HttpRequest) -> HttpResponse:
    """Download the chart's series as CSV, with exact values and their original timestamps.

    If the time range is invalid, respond with 422. Falling back to another range would be misleading, because a CSV
    file has no place for a warning.
    """
    chart = _load_chart_page(request)
    if chart.window.problem:
        return HttpResponse(f"{chart.window.problem.partition('. ')[0]}.\n", content_type="text/plain", status=422)
    ends = chart.window.start_ms, chart.window.end_ms
    span = "-".join(f"{dt.datetime.fromtimestamp(at / 1000, dt.UTC):%Y%m%dT%H%M%SZ}" for at in ends)
    return build_download_response(generate_series_csv(read_columns_for_export(chart)), CSV, f"warren-{span}.csv")


def _load_chart_page(request: HttpRequest) -> ChartPage:
    return build_chart_page(
        get_request_rights(request),
        _parse_chart_query(request),
        timezone.get_current_timezone(),
        clock.now_ms(),
        key=request.GET.get("key", KEY),
        with_marks=False,
        wait_for_ranking=True,
        members=parse_chart_url({"s": request.GET.getlist("member")}).sources,
    )


def _parse_chart_query(request: HttpRequest) -> ChartUrl:
    return parse_chart_url(dict(request.GET.lists()), timezone.get_current_timezone())


def _build_period_comparison_links(address: ChartUrl) -> list[dict[str, object]]:
    """Return the links that compare the chart with an earlier period, such as the previous day or week."""
    words = {"": "None", **{name: word.capitalize() for name, (word, _) in COMPARES.items()}}
    return [
        {"word": word, "url": build_chart_page_url(address.with_comparison(name)), "chosen": name == address.compare}
        for name, word in words.items()
    ]


def _search_objects(request: HttpRequest, address: ChartUrl, brokers: list[VisibleBrokerState]) -> PickerResult:
    charted = [top.measure for top in address.tops] + [source.measure for source in address.sources]
    metric, text = request.GET.get("measure", charted[-1] if charted else ""), request.GET.get("q", "")
    return search_objects_to_add_to_chart(get_request_rights(request), brokers, address, metric, text)


def _build_list_form(request: HttpRequest, address: ChartUrl, brokers: list[VisibleBrokerState]) -> ListForm | None:
    """Return the list form if it is open or submitted. The parameter `list` is `new`, or the edited list's position."""
    data = request.GET if request.GET.get("top_of") else None
    if data is None and "list" not in request.GET:
        return None
    edited = {str(position): top for position, top in enumerate(address.tops)}.get(request.GET.get("list", ""))
    scope = parse_page_scope(request)
    start = edited or TopRanking(MOST_SERIES, "ready", "max", Kind.QUEUE, scope.broker_id, scope.vhost or None)
    teams = VisibleTeams(get_request_rights(request)).teams
    return ListForm(data, address, start, brokers, teams, is_edit=edited is not None)


@require_safe
def list_matches(request: HttpRequest) -> HttpResponse:
    """List what the list form matches. Unlike the shared view, this applies the team and the metric's default skips."""
    rights, data = get_request_rights(request), request.GET.dict() | {"top_n": "1", "top_by": "max"}
    brokers, start = list_broker_states(rights, clock.now_ms()), TopRanking(1, "ready", "max", Kind.QUEUE, None)
    form = ListForm(data, ChartUrl(), start, brokers, VisibleTeams(rights).teams, is_edit=False)
    if not form.is_valid():
        return render(request, "common/queues/matches.html", {"warning": next(iter(form.errors.values()))[0]})
    top = form.top
    brokers = [broker for broker in brokers if top.broker_id in {None, broker.id}]
    names = sorted(one.name for broker in brokers for one in find_candidates(rights, broker, top).list_by_name())
    context = summarize_matches(top.kind, names)
    if top.kind is not Kind.BROKER:
        check = build_pattern_check(rights, top.broker_id)
        context["warning"] = check.find_warning(top.kind, "", escape_glob(top.vhost or ""), top.selection)
    return render(request, "common/queues/matches.html", context)


urlpatterns: list[URLPattern] = [
    path("charts", charts_view, name="charts"),
    path("charts/pick", search_chart_series, name="charts_pick"),
    path("charts/matches", list_matches, name="charts_matches"),
    path("charts/csv", export_chart_csv, name="charts_csv"),
    path("charts/points", chart_points_json, name="charts_points"),
]
