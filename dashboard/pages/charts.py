"""The Charts page, which plots any combination of metrics. The chart's settings are all stored in the URL."""

from __future__ import annotations

import datetime as dt
from dataclasses import replace
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers import clock
from dashboard import formats
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.rights import get_request_rights
from dashboard.charts.chart_axes import KEY
from dashboard.charts.chart_url import BYS, COMPARES, ChartUrl, parse_chart_url, parse_top_ranking_form
from dashboard.charts.series_csv import generate_series_csv
from dashboard.forms.chart_note import NoteForm
from dashboard.pages import chart_notes
from dashboard.pages.responses import CSV, build_download_response
from dashboard.queries.alerts.rule_access import may_create_rules
from dashboard.queries.charts.object_picker import (
    group_metrics_by_kind,
    list_metrics_for_top_n_charts,
    search_objects_to_add_to_chart,
)
from dashboard.queries.charts.page import (
    ChartPage,
    build_chart_page,
    build_chart_page_url,
    build_charts_for_page,
    build_points_response,
    read_columns_for_export,
)
from dashboard.queries.charts.series_list import (
    build_default_top_n_lists,
    build_series_rows,
    format_top_n_title,
    list_suggested_charts,
    list_top_n_scope_choices,
)
from dashboard.queries.metrics.facts import list_broker_states


@never_cache
@require_http_methods(["GET", "HEAD", "POST"])
def charts_view(request: HttpRequest) -> HttpResponse:
    """Show a chart, or add a note to it on POST.

    If the URL specifies no series, the chart shows the longest queues in the selected broker and vhost.
    """
    rights, now_ms, zone = get_request_rights(request), clock.now_ms(), timezone.get_current_timezone()
    address = _parse_chart_query(request)
    added, problem = parse_top_ranking_form(request.GET)
    if added is not None:
        return redirect(build_chart_page_url(address.with_top_ranking(added)))
    if request.method != "POST" and any(request.GET.get(name) != text for name, text in address.window_params.items()):
        # Replace local times by timestamps, so that the URL works in every time zone.
        return redirect(build_chart_page_url(address))
    broker, vhost = request.GET.get("broker", ""), request.GET.get("vhost", "")
    if request.method != "POST" and (broker or vhost) and not address.sources and not address.tops:
        return redirect(
            build_chart_page_url(
                replace(address, tops=build_default_top_n_lists(list_broker_states(rights, now_ms), broker, vhost))
            )
        )
    if problem:
        address = address.with_error(problem)
    chart = build_chart_page(rights, address, zone, now_ms)
    facts = {broker.id: broker for broker in list_broker_states(rights, now_ms)}
    charted = {broker.id for broker in chart.brokers}
    initial = {"scope": str(charted.pop())} if len(charted) == 1 else {}
    form = NoteForm(rights, facts.values(), request.POST if request.method == "POST" else None, initial=initial)
    if form.is_valid() and form.save(get_request_actor(request)):
        return redirect(chart_notes.build_chart_url(request.GET))
    context: dict[str, Any] = {
        "form": form,
        "address": request.GET.urlencode(),
        "shown": chart,
        "charts": build_charts_for_page(chart, timezone.get_current_timezone_name()),
        "rows": build_series_rows(chart),
        "params": {"address": address.query(chart.window.query)},
        "rights": rights,
        "may_create_rules": may_create_rules(rights),
        "brokers": list(facts.values()),
        "picked": search_objects_to_add_to_chart(
            rights, facts, address, request.GET.get("measure", ""), request.GET.get("q", "")
        ),
        "measures": group_metrics_by_kind(),
        "ranked": list_metrics_for_top_n_charts(),
        "places": list_top_n_scope_choices(list(facts.values())),
        "tops": _list_top_n_titles_and_remove_urls(chart),
        "ranked_at": formats.to_datetime(now_ms, zone),
        "bys": BYS,
        "starters": list_suggested_charts(list(facts.values()), address) if not address.sources else [],
        "compares": _build_period_comparison_links(address),
        "then": COMPARES[address.compare][0] if address.compare else "",
        "hidden": [*address.params, *address.window_params.items()],
    }
    return render(request, "pages/charts.html", context, status=422 if form.errors else 200)


@never_cache
@require_safe
def search_chart_series(request: HttpRequest) -> HttpResponse:
    """Render the series that match the search text and can be added to the chart."""
    rights = get_request_rights(request)
    facts = {broker.id: broker for broker in list_broker_states(rights, clock.now_ms())}
    name, text = request.GET.get("measure", ""), request.GET.get("q", "")
    picked = search_objects_to_add_to_chart(rights, facts, _parse_chart_query(request), name, text)
    return render(request, "pages/charts_picked.html", {"picked": picked})


@never_cache
@require_safe
def chart_points_json(request: HttpRequest) -> HttpResponse:
    """Return the chart's points as JSON, for the time range in the URL."""
    return JsonResponse(build_points_response(_load_chart_page(request)))


@never_cache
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


def _list_top_n_titles_and_remove_urls(chart: ChartPage) -> list[tuple[str, str]]:
    """Return a (title, removal URL) pair for each top-N ranking on the chart, such as the longest queues."""
    brokers = {broker.id: broker for broker in chart.brokers}
    return [
        (
            format_top_n_title(top, broker.name, chart.window, sees_all_vhosts=broker.sees_all_vhosts),
            build_chart_page_url(chart.address.without_top_ranking(top)),
        )
        for top in chart.address.tops
        if (broker := brokers.get(top.broker_id or 0)) is not None
    ]


urlpatterns: list[URLPattern] = [
    path("charts", charts_view, name="charts"),
    path("charts/pick", search_chart_series, name="charts_pick"),
    path("charts/csv", export_chart_csv, name="charts_csv"),
    path("charts/points", chart_points_json, name="charts_points"),
]
