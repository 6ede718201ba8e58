"""The Report page."""

from dataclasses import replace

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils.http import urlencode
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights
from dashboard.common.links.menu_pages import OPEN_PROBLEMS, PROBLEM_HISTORY, REPLAYS, TIMELINE, Page
from dashboard.common.scope import Scope
from dashboard.core.ids import parse_id
from dashboard.core.time_range.period import parse_period
from dashboard.reports.queries.capacity import TREND_DAYS
from dashboard.reports.queries.report import build_report
from dashboard.reports.queries.selection import ReportSelection, limit_period
from dashboard.teams.queries.directory import VisibleTeams

_DEFAULT_RANGE = {"range": "7d"}
_IN_FUTURE = "The time range is in the future. Showing the last 7 days."


@require_safe
def report_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Show the report for the selected period, broker, vhost and team."""
    rights = get_request_rights(request)
    now_ms = clock.now_ms()
    broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
    teams = VisibleTeams(rights)
    team = teams.get_or_404(parse_id(request.GET["team"])) if request.GET.get("team") else None
    period = parse_period(_DEFAULT_RANGE | request.GET.dict(), now_ms)
    if (period.start_ms or 0) >= now_ms:
        period = replace(parse_period(_DEFAULT_RANGE, now_ms), problem=_IN_FUTURE)
    start_ms, end_ms = limit_period(period.start_ms, period.end_ms, now_ms)
    selection = ReportSelection(rights, start_ms, end_ms, broker_id, request.GET.get("vhost", ""), team)
    context = {
        "report": build_report(selection, now_ms),
        "period": period,
        "broker": broker,
        "teams": teams.teams,
        "trend_days": TREND_DAYS,
        "open_url": _build_url(OPEN_PROBLEMS, selection, {"owner": selection.owner}) if end_ms == now_ms else "",
        "history_url": _build_url(PROBLEM_HISTORY, selection, {"owner": selection.owner} | selection.period.query),
        "access_url": _build_url(TIMELINE, selection, {"type": "access"} | selection.period.query),
        "replays_url": _build_url(REPLAYS, selection, {}),
    }
    return render(request, "reports/page.html", context)


def _build_url(page: Page, selection: ReportSelection, params: dict[str, str]) -> str:
    query = urlencode({name: value for name, value in ({"vhost": selection.vhost} | params).items() if value})
    return f"{page.build_url(Scope(selection.broker_id))}?{query}".removesuffix("?")


urlpatterns: list[URLPattern] = [
    path("report", report_page, name="report"),
    path("brokers/<id:broker_id>/report", report_page, name="broker_report"),
]
