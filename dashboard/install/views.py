"""The liveness, readiness and Prometheus endpoints: /healthz, /readyz and /metrics."""

import logging

from django.contrib.auth.decorators import login_not_required
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.gzip import gzip_page
from django.views.decorators.http import require_safe
from prometheus_client.exposition import choose_encoder

from brokers.core import clock
from dashboard.accounts.api.auth import Person
from dashboard.accounts.guards import RefusedError, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.core.api.errors import ProblemError, build_error_response
from dashboard.install.checks.registry import Stage, run_checks
from dashboard.integrations.prometheus.queue_selection import QueueSelection
from dashboard.integrations.prometheus.warren_metrics import build_prometheus_registry

logger = logging.getLogger(__name__)


@login_not_required
@require_safe
def healthz(_request: HttpRequest) -> HttpResponse:
    """Return 200 to show that the process is alive, without checking any dependencies."""
    return HttpResponse("ok\n", content_type="text/plain")


@login_not_required
@require_safe
def readyz(_request: HttpRequest) -> HttpResponse:
    """Return the readiness checks as JSON, with status 200 if the process can serve requests, or else 503.

    The endpoint is public, so the response contains no broker names, hosts or numbers. A failure of Redis or the
    collector is reported but doesn't cause a 503, because pages can still show stored data.
    """
    checks = _run_readiness_checks()
    ready = all(check["ok"] for check in checks if check["required"])
    return JsonResponse(
        {"ready": ready, "checks": checks},
        status=200 if ready else 503,
        headers={} if ready else {"Retry-After": "5"},
    )


@login_not_required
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


def _run_readiness_checks() -> list[dict[str, object]]:
    results: dict[str, dict[str, object]] = {}
    for check, finding in run_checks(Stage.WEB_PROBE):
        failed, required = bool(finding.remedy), Stage.WEB_PROBE in check.fails
        if failed and required:
            logger.warning("Not ready: %s", finding)
        detail = check.public[failed] if check.public else finding.detail
        results[check.name] = {"name": check.name, "ok": not failed, "required": required, "sentence": detail}
    return [*results.values()]


urlpatterns: list[URLPattern] = [
    path("healthz", healthz, name="healthz"),
    path("readyz", readyz, name="readyz"),
    path("metrics", prometheus_metrics, name="metrics"),
]
