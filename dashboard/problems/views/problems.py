"""The lists of problems and recommendations, and the page of one problem."""

from dataclasses import replace
from urllib.parse import urlencode

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.findings.models import Source
from brokers.problems.problem import Problem, ProblemStatus
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_or_404
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.common.links.menu_pages import OPEN_PROBLEMS, PROBLEM_HISTORY, RECOMMENDATIONS, TIMELINE
from dashboard.common.scope import Scope
from dashboard.core.config.base_path import API_ROOT
from dashboard.core.csv_format import format_iso_timestamp
from dashboard.core.time_range.period import parse_period
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.problems.queries.coverage import explain_why_list_may_be_incomplete
from dashboard.problems.queries.details import build_problem_details
from dashboard.problems.queries.filters import Filters
from dashboard.problems.queries.open_problems import find_problem
from dashboard.problems.queries.page import build_problem_list_page
from dashboard.problems.queries.problem_page import build_problem_page

_SEVERITIES = [(severity.value, severity.value.capitalize()) for severity in Severity]
_SOURCES = dict(Source.choices) | {Source.HEALTH: "Built in", Source.ALERT: "Alert rules", Source.ADVICE: "Topology"}
_PROBLEM_STATUSES = (ProblemStatus.OPEN, ProblemStatus.ACKNOWLEDGED, ProblemStatus.SILENCED, ProblemStatus.PENDING)
_RECOMMENDATION_STATUSES = (ProblemStatus.SILENCED, ProblemStatus.RESOLVED)


@require_safe
def problem_list_page(
    request: HttpRequest, broker_id: int | None = None, *, recommendations: bool = False, history: bool = False
) -> HttpResponse:
    """List the problems of one broker or all brokers. The `open` query parameter names a problem to show expanded."""
    rights, now_ms = get_request_rights(request), clock.now_ms()
    period = parse_period(request.GET.dict() if history else {}, now_ms)
    vhost, filters = request.GET.get("vhost", ""), Filters.from_query_params(request.GET, period)
    has_filters = bool(filters.params)
    if history:
        filters = replace(filters, status=ProblemStatus.RESOLVED.value)
    elif filters.status == ProblemStatus.RESOLVED and not recommendations:
        query = request.GET.copy()
        del query["status"]
        return redirect(f"{PROBLEM_HISTORY.build_url(Scope(broker_id))}?{query.urlencode()}".removesuffix("?"))
    other_tab_url = (OPEN_PROBLEMS if recommendations else RECOMMENDATIONS).build_url(Scope(broker_id))
    other_tab_source = Source.ALERT if recommendations else Source.ADVICE
    number, expanded = request.GET.get("page", ""), request.GET.get("open", "")
    page = build_problem_list_page(
        rights, broker_id, vhost, filters, number, now_ms, recommendations=recommendations, expanded=expanded
    )
    if page is None:
        raise build_broker_not_found_error()
    if filters.source == other_tab_source and not page.rows and not history:
        return redirect(f"{other_tab_url}?{request.GET.urlencode()}")
    opened = next((row for row in page.rows if row.key == expanded), None)
    sources = [choice for choice in _SOURCES.items() if choice[0] != other_tab_source or choice[0] == filters.source]
    selects = [("severity", "All severities", _SEVERITIES), ("source", "All sources", sources)]
    if not history:
        selects.append(("status", "Open", _list_status_choices(filters.status, recommendations=recommendations)))
    context = {
        "page": page,
        "live": page.cells,
        "params": {"broker": broker_id, "vhost": vhost, "page": str(page.page.number), "open": bool(opened)}
        | {"recommendations": recommendations, "expanded": expanded if page.members else ""}
        | filters.params
        | period.query,
        "shape": page.build_live_view(now_ms // 60_000 if opened else 0).shape,
        "selects": [(name, blank, choices, filters.params.get(name)) for name, blank, choices in selects],
        "opened": opened,
        "details": build_problem_details(rights, opened, now_ms) if opened and not opened.is_list else None,
        "gaps": list(explain_why_list_may_be_incomplete(rights, page.problems)),
        "broker_id": broker_id,
        "vhost": vhost,
        "now_ms": now_ms,
        "recommendations": recommendations,
        "history": history,
        "period": period,
        "csv_url": _build_csv_url(broker_id, vhost, filters),
        "has_filters": has_filters,
        "timeline_url": TIMELINE.build_url(Scope(broker_id, vhost)),
        "title": "Recommendations" if recommendations else "Problems",
        "other_tab_url": other_tab_url,
        "rights": rights,
    }
    return render(request, "problems/page.html", context)


def _build_csv_url(broker_id: int | None, vhost: str, filters: Filters) -> str:
    period = filters.period
    times = {
        "from": format_iso_timestamp(period.start_ms or 0),
        "to": period.end_ms and format_iso_timestamp(period.end_ms),
    }
    query = {"broker_id": broker_id, "vhost": vhost, "recommendation": "false", **filters.params, **times}
    query |= {"rule": None, "group": None}  # History has no such filters.
    return f"{API_ROOT}/problems.csv?{urlencode({name: value for name, value in query.items() if value})}"


def _list_status_choices(selected: str, *, recommendations: bool) -> list[tuple[str, str]]:
    statuses = list(_RECOMMENDATION_STATUSES if recommendations else _PROBLEM_STATUSES)
    if selected and selected not in statuses:
        statuses.append(ProblemStatus(selected))
    return [(status.value, status.label) for status in statuses]


@require_safe
def problem_detail_page(request: HttpRequest, broker_id: int, key: str) -> HttpResponse:
    """Show a problem or its queue's incident, even after it is resolved. Notifications link to this page."""
    rights, now_ms = get_request_rights(request), clock.now_ms()
    page = build_problem_page(rights, get_problem_or_404(rights, broker_id, key), now_ms)
    for scan in {failure.scan for failure in page.row.failures if failure.title}:
        record_scan_view_in_audit_log(get_request_actor(request), scan)
    context = {
        "page": page,
        "row": page.row,
        "live": page.cells,
        "params": {"broker": broker_id, "key": key},
        "details": build_problem_details(rights, page.row, now_ms),
        "now_ms": now_ms,
    }
    return render(request, "problems/problem.html", context)


def get_problem_or_404(rights: Rights, broker_id: int, key: str) -> Problem:
    get_broker_or_404(rights, broker_id)
    problem = find_problem(rights, broker_id, key, clock.now_ms())
    if problem is None:
        raise Http404("This problem doesn’t exist, or you don’t have access to it.")
    return problem


urlpatterns: list[URLPattern] = [
    path("problems", problem_list_page, name="problems"),
    path("brokers/<id:broker_id>/problems", problem_list_page, name="broker_problems"),
    path("history", problem_list_page, {"history": True}, name="alert_history"),
    path("brokers/<id:broker_id>/history", problem_list_page, {"history": True}, name="broker_alert_history"),
    path("recommendations", problem_list_page, {"recommendations": True}, name="recommendations"),
    path(
        "brokers/<id:broker_id>/recommendations",
        problem_list_page,
        {"recommendations": True},
        name="broker_recommendations",
    ),
    path("brokers/<id:broker_id>/problems/<slug:key>", problem_detail_page, name="problem"),
]
