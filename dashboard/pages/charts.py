"""The Charts page: any metrics of any objects on one chart. The URL describes the whole chart."""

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

from brokers import leases
from dashboard import formats
from dashboard.accounts.audit import by_request
from dashboard.accounts.rights import rights_for
from dashboard.charts.address import BYS, COMPARES, ChartAddress, read_address, top_of
from dashboard.charts.table import rows
from dashboard.forms.chart_note import NoteForm
from dashboard.pages import chart_notes
from dashboard.pages.responses import CSV, download
from dashboard.queries.charts.object_picker import grouped, pick, ranked_measures
from dashboard.queries.charts.page import ChartPage, chart_page, charts_of, columns_of, page_url, window_points
from dashboard.queries.charts.series_list import scope_tops, series_rows, starters, top_places
from dashboard.queries.charts.top_lists import words
from dashboard.queries.figures.facts import facts_of


@never_cache
@require_http_methods(["GET", "HEAD", "POST"])
def charts_view(request: HttpRequest) -> HttpResponse:
    """Show a chart; a POST adds a note. Without series, `broker` and `vhost` select that scope's deepest queues."""
    rights, now_ms, zone = rights_for(request), leases.now_ms(), timezone.get_current_timezone()
    address = _address(request)
    added, problem = top_of(request.GET)
    if added is not None:
        return redirect(page_url(address.with_top(added)))
    if request.method != "POST" and any(request.GET.get(name) != text for name, text in address.times.items()):
        # Replace local times by timestamps, so that the URL works in every time zone.
        return redirect(page_url(address))
    broker, vhost = request.GET.get("broker", ""), request.GET.get("vhost", "")
    if request.method != "POST" and (broker or vhost) and not address.sources and not address.tops:
        return redirect(page_url(replace(address, tops=scope_tops(facts_of(rights, now_ms), broker, vhost))))
    if problem:
        address = address.with_problem(problem)
    chart = chart_page(rights, address, zone, now_ms)
    facts = {broker.id: broker for broker in facts_of(rights, now_ms)}
    charted = {broker.id for broker in chart.brokers}
    initial = {"scope": str(charted.pop())} if len(charted) == 1 else {}
    form = NoteForm(rights, facts.values(), request.POST if request.method == "POST" else None, initial=initial)
    if form.is_valid() and form.save(by_request(request)):
        return redirect(chart_notes.chart_of(request.GET))
    context: dict[str, Any] = {
        "form": form,
        "address": request.GET.urlencode(),
        "shown": chart,
        "charts": charts_of(chart, timezone.get_current_timezone_name()),
        "rows": series_rows(chart),
        "params": {"address": chart.resolved.query(chart.window.query)},
        "rights": rights,
        "brokers": list(facts.values()),
        "picked": pick(rights, facts, address, request.GET.get("measure", ""), request.GET.get("q", "")),
        "measures": grouped(),
        "ranked": ranked_measures(),
        "places": top_places(list(facts.values())),
        "tops": _tops(chart),
        "ranked_at": formats.moment(now_ms, zone),
        "bys": BYS,
        "starters": starters(list(facts.values()), address) if not address.sources else [],
        "compares": _compares(address),
        "then": COMPARES[address.compare][0] if address.compare else "",
        "hidden": [*address.pairs, *address.times.items()],
    }
    return render(request, "pages/charts.html", context, status=422 if form.errors else 200)


@never_cache
@require_safe
def charts_pick(request: HttpRequest) -> HttpResponse:
    """Answer what can be added, while somebody types."""
    rights = rights_for(request)
    facts = {broker.id: broker for broker in facts_of(rights, leases.now_ms())}
    name, text = request.GET.get("measure", ""), request.GET.get("q", "")
    picked = pick(rights, facts, _address(request), name, text)
    return render(request, "pages/charts_picked.html", {"picked": picked})


@never_cache
@require_safe
def charts_points(request: HttpRequest) -> HttpResponse:
    """Answer the chart's points as JSON, for the window that the address names."""
    return JsonResponse(window_points(_explored(request)))


@never_cache
@require_safe
def charts_csv(request: HttpRequest) -> HttpResponse:
    """Answer the chart's series as a file: exact values at the times at which they were read.

    A window that makes no sense gets a sentence, since a file has no place to say that it holds another.
    """
    chart = _explored(request)
    if chart.window.problem:
        return HttpResponse(f"{chart.window.problem.partition('. ')[0]}.\n", content_type="text/plain", status=422)
    ends = chart.window.start_ms, chart.window.end_ms
    span = "-".join(f"{dt.datetime.fromtimestamp(at / 1000, dt.UTC):%Y%m%dT%H%M%SZ}" for at in ends)
    return download(rows(columns_of(chart)), CSV, f"warren-{span}.csv")


def _explored(request: HttpRequest) -> ChartPage:
    return chart_page(rights_for(request), _address(request), timezone.get_current_timezone(), leases.now_ms())


def _address(request: HttpRequest) -> ChartAddress:
    return read_address(dict(request.GET.lists()), timezone.get_current_timezone())


def _compares(address: ChartAddress) -> list[dict[str, object]]:
    """Return what the chart can be compared with, as links."""
    words = {"": "None", **{name: word.capitalize() for name, (word, _) in COMPARES.items()}}
    return [
        {"word": word, "url": page_url(address.compared(name)), "chosen": name == address.compare}
        for name, word in words.items()
    ]


def _tops(chart: ChartPage) -> list[tuple[str, str]]:
    """Return the chart's top lists in words, each with the chart without it."""
    brokers = {broker.id: broker for broker in chart.brokers}
    return [
        (
            words(top, broker.name, chart.window, sees_all_vhosts=broker.sees_all_vhosts),
            page_url(chart.address.without_top(top)),
        )
        for top in chart.address.tops
        if (broker := brokers.get(top.broker_id)) is not None
    ]


urlpatterns: list[URLPattern] = [
    path("charts", charts_view, name="charts"),
    path("charts/pick", charts_pick, name="charts_pick"),
    path("charts/csv", charts_csv, name="charts_csv"),
    path("charts/points", charts_points, name="charts_points"),
]
