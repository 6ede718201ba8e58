"""The Problems page: health problems and alerts in one list."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from brokers.alerts.models import Rule
from dashboard.accounts.guards import no_such_broker
from dashboard.accounts.rights import Rights, rights_for
from dashboard.queries.access.visible_permissions import may_see
from dashboard.queries.alerts.visible_alerts import reads_rules
from dashboard.queries.problems.page import problems_page


@never_cache
@require_safe
def problems_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Show the open problems of all brokers or of one, optionally in one `vhost`."""
    rights, now_ms = rights_for(request), leases.now_ms()
    vhost = request.GET.get("vhost", "")
    page = problems_page(rights, broker_id, vhost, request.GET.get("page", ""), now_ms)
    if page is None:
        raise no_such_broker()
    context = {
        "page": page,
        "live": page.cells,
        "params": {"broker": broker_id, "vhost": vhost, "page": str(page.page.number)},
        "broker_id": broker_id,
        "vhost": vhost,
        "now_ms": now_ms,
        "rights": rights,
        "reads_rules": reads_rules(rights),
        "needs_rules": rights.administers_all and not Rule.objects.exists(),
        "related": _related(rights, list(page.problems.brokers), vhost),
    }
    return render(request, "problems/page.html", context)


def _related(rights: Rights, broker_ids: list[int], vhost: str) -> list[tuple[str, str]]:
    """Link to advice and permission findings. Counting them would require queries to every broker."""
    if len(broker_ids) != 1:
        sees_any = any(may_see(rights, broker_id) for broker_id in broker_ids)
        return [("Permission findings", reverse("pages:access_everywhere"))] if sees_any else []
    query = {"vhost": vhost} if vhost else None
    links = [("Topology advice", reverse("pages:topology", args=broker_ids, query=query))]
    if may_see(rights, broker_ids[0]):
        links.append(("Permission findings", reverse("pages:access_findings", args=broker_ids, query=query)))
    return links


urlpatterns: list[URLPattern] = [
    path("problems", problems_view, name="problems"),
    path("brokers/<id:broker_id>/problems", problems_view, name="broker_problems"),
]
