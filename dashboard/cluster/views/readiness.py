"""The Cluster › Upgrade readiness page. Its report is loaded in a second request, because it queries the broker."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_safe

from brokers.cluster.readiness import releases
from brokers.core.text import formats
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.api.readiness import export_report_as_csv
from dashboard.cluster.queries.readiness.page import STATUS_TONES, build_finding_cards, count_objects_by_upgrade_effect
from dashboard.cluster.queries.readiness.report import (
    InvalidUpgradeTargetError,
    ReadinessError,
    check_upgrade_readiness,
)


@require_safe
def readiness_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show what upgrading RabbitMQ to the selected version would affect, or download that report as CSV."""
    rights, params = get_request_rights(request), request.GET
    broker, vhost, only = get_broker_or_404(rights, broker_id), params.get("vhost", ""), params.get("finding", "")
    if vhost:
        require_vhost_access(rights, broker, vhost)
    context = {"broker": broker, "vhost": vhost, "only": only}
    is_fragment, is_export = "HX-Request" in request.headers, params.get("format") == "csv"
    if not is_fragment and not is_export:
        return render(request, "cluster/readiness/page.html", context)
    try:
        report = check_upgrade_readiness(rights, broker, params.get("target", ""), vhost)
    except ReadinessError as error:
        context |= {"problem": str(error), "bad_target": isinstance(error, InvalidUpgradeTargetError)}
        return render(
            request, "cluster/readiness/problem.html" if is_fragment else "cluster/readiness/page.html", context
        )
    if is_export:
        return export_report_as_csv(report)
    context |= {
        "report": report,
        "tone": STATUS_TONES[report.status],
        "counts": count_objects_by_upgrade_effect(report),
        "cards": build_finding_cards(report, only, params.get("page", "")),
        "checked_at": formats.to_datetime(report.checked_ms, timezone.get_current_timezone()),
        "series": [one for one in reversed(releases.SERIES) if one == report.current or one in report.targets],
        "as_of": releases.AS_OF,
        "today": timezone.localdate(),
        "may_manage": rights.has_role(Role.ADMINISTRATOR, broker_id),
    }
    return render(request, "cluster/readiness/report.html", context)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/upgrade", readiness_page, name="upgrade_readiness")]
