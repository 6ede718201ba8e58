"""The pages at /brokers/<id>/access/findings: what is wrong with permissions, and risks that were accepted."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.accepted_risks import KEY, AcceptedRisk
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import broker_for, broker_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import accepted_risks
from dashboard.pages.access import access_or_page, as_file
from dashboard.queries.access.csv_export import of_findings
from dashboard.queries.access.findings import alike_of, findings_page, key_of, matching, open_findings
from dashboard.queries.access.findings_cache import findings_within
from dashboard.queries.access.visible_permissions import VisibleAccess
from dashboard.queries.access.words import with_code

# How long somebody waits for the page; a larger broker's findings come into it when they are there.
_PATIENCE_S = 1.5
# What can't be shown without them waits for them.
_LONGEST_S = 60
_DAYS = (30, 90, 365)


@never_cache
@require_safe
def show_findings(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List what is wrong with a broker's permissions, worst first."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    context = {"broker": access.broker, "seen": access, "may_edit": _may_edit(request, broker_id), "asked": request.GET}
    findings = findings_within(access.index, _LONGEST_S if request.GET.get("format") == "csv" else _PATIENCE_S)
    if findings is not None:
        unaccepted, accepted = open_findings(access.broker, findings, timezone.now())
        if request.GET.get("format") == "csv":
            return as_file(access, of_findings(matching(unaccepted, request.GET.dict())), "findings")
        context["findings"] = findings_page(access.index, unaccepted, accepted, request.GET.dict())
    return render(request, "access/findings.html", context)


@never_cache
@require_http_methods(["GET", "POST"])
def accept_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask why a finding is accepted and for how long, and accept it, alone or with all that are alike."""
    broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    entered = request.POST if request.method == "POST" else request.GET
    key = tuple(entered.get(name, "") for name in KEY)
    unaccepted, _ = open_findings(access.broker, findings_within(access.index, _LONGEST_S) or (), timezone.now())
    finding = next((finding for finding in unaccepted if key_of(finding) == key), None)
    if finding is None:
        raise Http404("This finding no longer exists.")
    alike = alike_of(finding, unaccepted)
    reason = entered.get("reason", "").strip()
    days = int(entered["days"]) if entered.get("days") in {str(number) for number in _DAYS} else 0
    if request.method == "POST" and reason and days:
        chosen = alike if entered.get("alike") else [finding]
        accepted_risks.accept(by_request(request), access.broker, chosen, reason[:2000], days)
        messages.success(request, f"Accepted for {days} days.")
        return redirect("pages:access_findings", broker_id)
    context = {
        "broker": access.broker,
        "key": dict(zip(KEY, key, strict=True)),
        "says": with_code(finding.says),
        "alike": len(alike),
        "days": _DAYS,
        "entered": entered,
        "error": "Say why, so that others can judge it later." if request.method == "POST" else "",
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if context["error"] else HTTPStatus.OK
    return render(request, "access/accept.html", context, status=status)


@require_POST
def reopen(request: HttpRequest, broker_id: int, risk_id: int) -> HttpResponse:
    """Show an accepted risk among the open findings again."""
    broker = broker_or_404(rights_for(request), broker_id)
    accepted_risks.reopen(by_request(request), get_object_or_404(AcceptedRisk, broker=broker, pk=risk_id))
    return redirect("pages:access_findings", broker_id)


def findings_context(
    request: HttpRequest, access: VisibleAccess, field: str, name: str, vhost: str = ""
) -> dict[str, object]:
    """Return the context of a page about one user or vhost, with the findings that concern it once they are there.

    `vhost` leaves only the user's findings there.
    """
    findings = findings_within(access.index, _PATIENCE_S / 10)
    unaccepted, _ = open_findings(access.broker, findings or (), timezone.now())
    concerning = [finding for finding in unaccepted if getattr(finding, field) == name and vhost in {"", finding.vhost}]
    return {
        "broker": access.broker,
        "seen": access,
        "may_edit": _may_edit(request, access.broker.pk),
        "checked": findings is not None,
        "findings": findings_page(access.index, concerning, (), {}),
    }


def _may_edit(request: HttpRequest, broker_id: int) -> bool:
    return rights_for(request).may(Role.ADMINISTRATOR, broker_id)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/findings", show_findings, name="access_findings"),
    path("brokers/<id:broker_id>/access/findings/accept", accept_page, name="access_accept"),
    path("brokers/<id:broker_id>/access/findings/<id:risk_id>/reopen", reopen, name="access_reopen"),
]
