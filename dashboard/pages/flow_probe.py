"""The page at /brokers/<id>/probe: one message goes all the way, and each step is timed."""

from __future__ import annotations

import time
from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers.probe.flow import PROTOCOLS
from brokers.probe.services import Probe
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import probes as acting
from dashboard.queries.probe.page import day, last_rounds, vhosts_seen

# The worst first.
_ORDER = ("critical", "warning", "ok")


@never_cache
@require_http_methods(["GET", "POST"])
def flow_probe(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the last round and a day of them; after a POST, probe now, or every minute, or no more."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    if request.method == "GET":
        return _page(request, broker)
    form = request.POST
    probe = Probe(form.get("vhost", ""), form.get("queue_type", ""), form.get("protocol", PROTOCOLS[0]), "tls" in form)
    try:
        if request.POST.get("act") == "stop":
            acting.unplan(by_request(request), broker)
            messages.success(request, f"Stopped the scheduled probe on {broker.name}.")
            return redirect(request.get_full_path())
        check_vhost(rights, broker, probe.vhost)
        if request.POST.get("act") == "plan":
            acting.plan(by_request(request), broker, probe)
            messages.success(request, f"{broker.name} will be probed every minute.")
        else:
            acting.probe(by_request(request), broker, probe)
    except ActRefusedError as error:
        return _page(request, broker, problem=str(error))
    return redirect(request.get_full_path())


def _page(request: HttpRequest, broker: Broker, problem: str = "") -> HttpResponse:
    rights, now_ms = rights_for(request), time.time_ns() // 1_000_000
    planned = acting.planned(broker)
    vhosts = vhosts_seen(rights, broker)
    rounds = last_rounds(rights, broker, now_ms)
    context = {
        "broker": broker,
        "rights": rights,
        "rounds": rounds,
        "worst": min((row.verdict for row in rounds), key=lambda verdict: _ORDER.index(verdict[0]), default=None),
        "day": day(rights, broker, now_ms),
        "vhosts": vhosts,
        "vhost": request.GET.get("vhost") or (rounds[0].vhost if rounds else next(iter(vhosts), "")),
        "queue_type": rounds[0].queue_type if rounds else acting.QUEUE_TYPES[0],
        "queue_types": acting.QUEUE_TYPES,
        "protocols": acting.protocols(broker),
        "planned": planned if planned and planned.vhost in vhosts else None,
        "may_probe": any(rights.may(Role.OPERATOR, broker.pk, vhost) for vhost in vhosts),
        "may_plan": rights.may(Role.ADMINISTRATOR, broker.pk),
        "problem": problem,
    }
    status = HTTPStatus.CONFLICT if problem else HTTPStatus.OK
    return render(request, "pages/flow_probe.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/probe", flow_probe, name="flow_probe")]
