"""The liveness, readiness and Prometheus endpoints: /healthz, /readyz and /metrics."""

from __future__ import annotations

import logging
from dataclasses import asdict, dataclass

from django.contrib.auth.decorators import login_not_required
from django.db import DatabaseError, connection
from django.db.migrations.executor import MigrationExecutor
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.gzip import gzip_page
from django.views.decorators.http import require_safe
from prometheus_client.exposition import choose_encoder

from brokers import clock
from brokers.collect.disk import get_disk_space
from brokers.collect.state import get_broker_state
from brokers.registry.models import Broker
from dashboard.accounts.guards import RefusedError, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.api.auth import Person
from dashboard.api.problems import ProblemError, build_error_response
from dashboard.data_folder import COMMAND
from dashboard.pages.queue_selection import QueueSelection
from dashboard.pages.warren_metrics import build_prometheus_registry
from dashboard.queries.collector.page import describe_collector_status

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class ReadinessCheck:
    """The result of one readiness check. A failure makes the process unready only if `required` is true."""

    name: str
    ok: bool
    required: bool
    sentence: str


# New migrations only arrive with a restart, so a positive result can be cached.
_migrated = False


@login_not_required
@never_cache
@require_safe
def healthz(_request: HttpRequest) -> HttpResponse:
    """Return 200 to show that the process is alive, without checking any dependencies."""
    return HttpResponse("ok\n", content_type="text/plain")


@login_not_required
@never_cache
@require_safe
def readyz(_request: HttpRequest) -> HttpResponse:
    """Return the readiness checks as JSON, with status 200 if the process can serve requests, or else 503.

    The endpoint is public, so the response contains no broker names, hosts or numbers. A failure of the collector,
    which polls the brokers, is reported but doesn't cause a 503, because pages can still show stored data.
    """
    checks = run_readiness_checks(clock.now_ms())
    ready = all(check.ok for check in checks if check.required)
    return JsonResponse(
        {"ready": ready, "checks": [asdict(check) for check in checks]},
        status=200 if ready else 503,
        headers={} if ready else {"Retry-After": "5"},
    )


@login_not_required
@never_cache
@require_safe
@gzip_page
def prometheus_metrics(request: HttpRequest) -> HttpResponse:
    """Return Warren's metrics in Prometheus format. This requires the viewer role on all brokers.

    Even requests from localhost need the role, because a local reverse proxy makes every request appear to come from
    localhost.
    """
    try:
        if Person()(request) is None:
            return build_error_response(401)
        require_role(get_request_rights(request), Role.VIEWER)
    except ProblemError as error:
        return build_error_response(error.status, error.detail)
    except RefusedError as error:
        return build_error_response(403, str(error))
    encode, content_type = choose_encoder(request.headers.get("Accept", ""))
    collectors = build_prometheus_registry(clock.now_ms(), QueueSelection.from_query(request.GET))
    return HttpResponse(encode(collectors), content_type=content_type)


def run_readiness_checks(now_ms: int) -> list[ReadinessCheck]:
    """Run the readiness checks, stopping early if the database is down or not migrated."""
    try:
        with connection.cursor() as cursor:
            cursor.execute("SELECT 1")
            cursor.fetchone()
        checks = [ReadinessCheck("database", True, True, "The database is responding.")]
        missing = not _is_migrated()
        checks.append(
            ReadinessCheck("migrations", False, True, f"Migrations are missing. Run `{COMMAND} migrate`.")
            if missing
            else ReadinessCheck("migrations", True, True, "All migrations are applied.")
        )
        return checks if missing else [*checks, _check_storage(), _check_collector(now_ms)]
    except DatabaseError as error:
        logger.warning("Not ready: the database is not responding (%s).", error)
        return [ReadinessCheck("database", False, True, "The database is not responding. See Warren's log.")]


def _is_migrated() -> bool:
    global _migrated  # noqa: PLW0603
    if not _migrated:
        executor = MigrationExecutor(connection)
        _migrated = not executor.migration_plan(executor.loader.graph.leaf_nodes())
    return _migrated


def _check_storage() -> ReadinessCheck:
    if get_disk_space().is_low:
        return ReadinessCheck(
            "storage", False, False, "The database's disk is nearly full. Polling is stopped until there is space."
        )
    return ReadinessCheck("storage", True, False, "There is enough disk space.")


def _check_collector(now_ms: int) -> ReadinessCheck:
    states = [get_broker_state(broker, now_ms) for broker in Broker.objects.select_related("poll_state")]
    word, _ = describe_collector_status(states, max((state.since_ms or 0 for state in states), default=0))
    well = not any(state.collector_stopped for state in states)
    return ReadinessCheck("collector", well, False, f"Collector: {word.text.lower()}.")


urlpatterns: list[URLPattern] = [
    path("healthz", healthz, name="healthz"),
    path("readyz", readyz, name="readyz"),
    path("metrics", prometheus_metrics, name="metrics"),
]
