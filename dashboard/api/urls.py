"""Addresses of dashboard.api. Every one of them answers in JSON, also where there is nothing."""

from __future__ import annotations

from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse
from django.urls import re_path
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt
from ninja import NinjaAPI
from ninja.operation import Operation
from ninja.router import Router

from dashboard.api import (
    access,
    access_answers,
    alert_channels,
    alert_rules,
    alerts,
    brokers,
    definitions,
    lists,
    load_tests,
    messages,
    openapi,
    operations,
    policies,
    probe,
    queues,
    replays,
    retention,
    series,
    series_measures,
    tokens,
    topology,
)
from dashboard.api.annotations import router as annotations_router
from dashboard.api.auth import Person
from dashboard.api.problems import ProblemError, install, problem

app_name = "api"


class _Api(NinjaAPI):
    def get_openapi_operation_id(self, operation: Operation) -> str:
        """Name an operation after its view, unless it sets `operation_id`. Generated clients use these names."""
        return operation.view_func.__name__


def build() -> NinjaAPI:
    """Return the API with all routers."""
    ninja = _Api(
        title="Warren",
        version="1",
        description=openapi.DESCRIPTION,
        openapi_url=None,
        docs_url=None,
        urls_namespace="api",
        auth=Person(),
    )
    install(ninja)
    routers: tuple[Router, ...] = (
        brokers.router,
        retention.router,
        lists.router,
        queues.router,
        series.router,
        series_measures.router,
        annotations_router,
        probe.router,
        load_tests.router,
        tokens.router,
        access.router,
        access_answers.router,
        topology.router,
        replays.router,
        messages.router,
        operations.router,
        policies.router,
        definitions.router,
        alerts.router,
        alert_rules.router,
        alert_channels.router,
        openapi.router_of(ninja),
    )
    for router in routers:
        ninja.add_router("", router)
    return ninja


@csrf_exempt
def nothing_here(request: HttpRequest) -> HttpResponse:
    """Answer 404 for addresses that there are not; 401 where nobody is known, so that addresses can't be probed."""
    try:
        user = Person()(request)
    except ProblemError as error:
        return problem(error.status, error.detail, error.errors)
    if user is None:
        return problem(401)
    return problem(404, "Endpoint not found. See /api/v1/openapi.json for the available endpoints.")


def _patterns() -> list[URLPattern]:
    patterns: list[URLPattern] = []
    for pattern in api.urls[0]:
        # Ninja's home page leads to pages of documentation, which are not served here.
        if not isinstance(pattern, URLPattern) or pattern.name == "api-root":
            continue
        # The API answers 401 by itself where pages lead to the sign-in.
        pattern.callback = login_not_required(pattern.callback)
        patterns.append(pattern)
    return patterns


api = build()
urlpatterns: list[URLPattern] = [*_patterns(), re_path("", login_not_required(nothing_here), name="nothing_here")]
