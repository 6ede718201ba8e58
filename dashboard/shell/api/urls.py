"""The API's URL patterns, including a JSON 404 for unknown URLs."""

from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse
from django.urls import re_path
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt
from ninja import NinjaAPI
from ninja.router import Router

from dashboard.access.api import access_file, usage
from dashboard.access.api import checks as access_checks
from dashboard.access.api import plans as access
from dashboard.access.api import reviews as access_reviews
from dashboard.access.api import trials as access_trials
from dashboard.accounts.api import members, sessions, sso, tokens
from dashboard.accounts.api.auth import Person
from dashboard.accounts.api.broker_names import allow_broker_name_in_url
from dashboard.alerts.api import alerts, rule_files
from dashboard.alerts.api import channels as alert_channels
from dashboard.alerts.api import rules as alert_rules
from dashboard.audit_log import api as audit
from dashboard.charts.api import series, series_metrics
from dashboard.cluster.api import brokers, definitions, limits, load_tests, probe, readiness, restart_check, retention
from dashboard.common.api import lists
from dashboard.core.api.errors import ProblemError, build_error_response
from dashboard.core.api.unknown_params import reject_unknown_params
from dashboard.core.config.base_path import API_ROOT
from dashboard.dashboards.api import router as dashboards_router
from dashboard.messages.api import (
    auto_scans,
    content,
    failure_groups,
    message_search,
    messages,
    queue_reads,
    replays,
    storage,
    tap,
    undo,
)
from dashboard.operations.api import operations, policies
from dashboard.problems.api import expectations, group_resolution, system_problems
from dashboard.problems.api import problems as problem_list
from dashboard.queues.api import queues
from dashboard.reports.api import router as reports_router
from dashboard.shell.api import openapi
from dashboard.shell.api.error_handlers import install_error_handlers
from dashboard.shell.list_registry import LISTS
from dashboard.teams.api import team_files, teams
from dashboard.timeline.api import timeline
from dashboard.timeline.api.annotations import router as annotations_router
from dashboard.topology import api as topology

app_name = "api"


def build_api() -> NinjaAPI:
    ninja = NinjaAPI(
        title="Warren",
        version="1",
        description=openapi.DESCRIPTION,
        openapi_url=None,
        docs_url=None,
        urls_namespace="api",
        auth=Person(),
    )
    install_error_handlers(ninja)
    routers: tuple[Router, ...] = (
        brokers.router,
        retention.router,
        limits.router,
        readiness.router,
        restart_check.router,
        lists.build_list_router(LISTS.values()),
        queues.router,
        series.router,
        series_metrics.router,
        annotations_router,
        timeline.router,
        reports_router,
        auto_scans.router,
        storage.router,
        probe.router,
        load_tests.router,
        tokens.router,
        members.router,
        sso.router,
        audit.router,
        sessions.router,
        access.router,
        access_file.router,
        access_checks.router,
        usage.router,
        access_reviews.router,
        access_trials.router,
        topology.router,
        replays.router,
        undo.router,
        messages.router,
        tap.router,
        failure_groups.router,
        queue_reads.router,
        expectations.router,
        group_resolution.router,
        message_search.router,
        content.router,
        operations.router,
        policies.router,
        definitions.router,
        problem_list.router,
        system_problems.router,
        alerts.router,
        alert_rules.router,
        rule_files.router,
        alert_channels.router,
        teams.router,
        team_files.router,
        dashboards_router,
        openapi.build_openapi_router(ninja),
    )
    for router in routers:
        reject_unknown_params(router)
        ninja.add_router("", router)
    return ninja


@csrf_exempt
def handle_unknown_endpoint(request: HttpRequest) -> HttpResponse:
    """Respond with 404, or with 401 to unauthenticated clients, so that they can't find out which URLs exist."""
    try:
        user = Person()(request)
    except ProblemError as error:
        return build_error_response(error.status, error.detail, error.errors)
    if user is None:
        return build_error_response(401)
    return build_error_response(404, f"Endpoint not found. See {API_ROOT}/openapi.json for the available endpoints.")


def _build_url_patterns() -> list[URLPattern]:
    patterns: list[URLPattern] = []
    for pattern in api.urls[0]:
        # Ninja's root view links to documentation pages that Warren doesn't serve.
        if not isinstance(pattern, URLPattern) or pattern.name == "api-root":
            continue
        # The API returns 401 instead of redirecting to the sign-in page.
        pattern.callback = login_not_required(pattern.callback)
        patterns.append(allow_broker_name_in_url(pattern))
    return patterns


api = build_api()
urlpatterns: list[URLPattern] = [
    *_build_url_patterns(),
    re_path("", login_not_required(handle_unknown_endpoint), name="nothing_here"),
]
