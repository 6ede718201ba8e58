"""The flow probe page, which sends a test message through a broker and times each step."""

from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.cluster.probe.flow import PROTOCOLS
from brokers.cluster.probe.services import ProbeSettings
from brokers.core import clock
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.actions import probes as acting
from dashboard.cluster.queries.probe.page import (
    build_latest_probe_diagrams,
    compute_daily_probe_stats,
    list_visible_vhosts,
)

# Most severe first.
_ORDER = ("critical", "warning", "ok")


@require_http_methods(["GET", "POST"])
def flow_probe_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the results of a broker's flow probe, which times a test message through the broker.

    The page has the latest result and the last 24 hours. A POST runs the probe once, schedules it, or cancels the
    schedule.
    """
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    if request.method == "GET":
        return _render_probe_page(request, broker)
    form = request.POST
    probe = ProbeSettings(
        form.get("vhost", ""), form.get("queue_type", ""), form.get("protocol", PROTOCOLS[0]), "tls" in form
    )
    try:
        if request.POST.get("act") == "stop":
            acting.unschedule_flow_probe(get_request_actor(request), broker)
            messages.success(request, f"Stopped the scheduled probe on {broker.name}.")
            return redirect(request.get_full_path())
        require_vhost_access(rights, broker, probe.vhost)
        if request.POST.get("act") == "plan":
            acting.schedule_flow_probe(get_request_actor(request), broker, probe)
            messages.success(request, f"{broker.name} will be probed every minute.")
        else:
            acting.run_flow_probe(get_request_actor(request), broker, probe)
    except ActionRefusedError as error:
        return _render_probe_page(request, broker, problem=str(error))
    return redirect(request.get_full_path())


def _render_probe_page(request: HttpRequest, broker: Broker, problem: str = "") -> HttpResponse:
    rights, now_ms = get_request_rights(request), clock.now_ms()
    planned = acting.get_probe_schedule(broker)
    vhosts = list_visible_vhosts(rights, broker)
    rounds = build_latest_probe_diagrams(rights, broker, now_ms)
    context = {
        "broker": broker,
        "rights": rights,
        "rounds": rounds,
        "worst": min((row.result_badge for row in rounds), key=lambda verdict: _ORDER.index(verdict[0]), default=None),
        "day": compute_daily_probe_stats(rights, broker, now_ms),
        "vhosts": vhosts,
        "vhost": request.GET.get("vhost") or (rounds[0].vhost if rounds else next(iter(vhosts), "")),
        "queue_type": rounds[0].queue_type if rounds else acting.QUEUE_TYPES[0],
        "queue_types": acting.QUEUE_TYPES,
        "protocols": acting.list_probe_protocols(broker),
        "planned": planned if planned and planned.vhost in vhosts else None,
        "may_probe": any(rights.has_role(Role.OPERATOR, broker.pk, vhost) for vhost in vhosts),
        "may_plan": rights.has_role(Role.ADMINISTRATOR, broker.pk),
        "problem": problem,
    }
    status = HTTPStatus.CONFLICT if problem else HTTPStatus.OK
    return render(request, "cluster/flow_probe.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/probe", flow_probe_page, name="flow_probe")]
