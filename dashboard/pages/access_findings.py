"""The Findings tab of Access, and accepting or reopening a risk."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.accepted_risks import KEY, AcceptedRisk
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import broker_for, broker_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import accepted_risks
from dashboard.forms.access import AcceptRiskForm
from dashboard.in_place import page_behind
from dashboard.pages.access import access_or_page, as_file, tab_context
from dashboard.pages.responses import local_path
from dashboard.queries.access.csv_export import of_findings
from dashboard.queries.access.findings import alike_of, findings_page, in_vhost, key_of, matching, open_findings
from dashboard.queries.access.findings_cache import findings_within
from dashboard.queries.access.visible_permissions import VisibleAccess
from dashboard.queries.access.words import with_code

# How long the page waits. On a larger broker, it loads the findings afterwards.
_PATIENCE_S = 1.5
# How long an export or the accept form waits.
_LONGEST_S = 60


@never_cache
@require_safe
def show_findings(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the open findings of the selected vhost, most severe first."""
    access = access_or_page(request, broker_id, "findings")
    if isinstance(access, HttpResponse):
        return access
    is_export = request.GET.get("format") == "csv"
    findings = findings_within(access.index, _LONGEST_S if is_export else _PATIENCE_S)
    if findings is None:
        return render(request, "access/findings.html", tab_context(request, access, None))
    filters = request.GET.dict()
    unaccepted, accepted = open_findings(access.broker, in_vhost(findings, filters.pop("vhost", "")), timezone.now())
    if is_export:
        return as_file(access, of_findings(matching(unaccepted, filters)), "findings")
    context = {"findings": findings_page(access.index, unaccepted, accepted, filters), "asked": filters}
    return render(request, "access/findings.html", tab_context(request, access, unaccepted) | context)


@never_cache
@require_http_methods(["GET", "POST"])
def accept_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Accept a finding for a limited time, optionally with all findings for the same expression."""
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
    form = AcceptRiskForm(request.POST if request.method == "POST" else None, len(alike))
    if form.is_valid():
        chosen, days = alike if form.cleaned_data.get("alike") else [finding], int(form.cleaned_data["days"])
        accepted_risks.accept(by_request(request), access.broker, chosen, form.cleaned_data["reason"], days)
        messages.success(request, f"Risk accepted for {days} days.")
        return redirect(page_behind(request) or reverse("pages:access_findings", args=[broker_id]))
    context = {
        "broker": access.broker,
        "key": dict(zip(KEY, key, strict=True)),
        "says": with_code(finding.says),
        "form": form,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "access/accept.html", context, status=status)


@require_POST
def reopen(request: HttpRequest, broker_id: int, risk_id: int) -> HttpResponse:
    """Show an accepted risk among the open findings again."""
    broker = broker_or_404(rights_for(request), broker_id)
    accepted_risks.reopen(by_request(request), get_object_or_404(AcceptedRisk, broker=broker, pk=risk_id))
    messages.success(request, "Finding reopened.")
    return redirect(local_path(request.POST.get("back", "")) or reverse("pages:access_findings", args=[broker_id]))


def findings_context(
    request: HttpRequest, access: VisibleAccess, *, user: str = "", vhost: str = ""
) -> dict[str, object]:
    """Return the context of a page about a user, a vhost or both, with their findings if those are ready."""
    findings = findings_within(access.index, _PATIENCE_S / 10)
    unaccepted, _ = open_findings(access.broker, findings or (), timezone.now())
    concerning = [finding for finding in in_vhost(unaccepted, vhost) if user in {"", finding.user}]
    return {
        "broker": access.broker,
        "seen": access,
        "may_edit": rights_for(request).may(Role.ADMINISTRATOR, access.broker.pk),
        "checked": findings is not None,
        "findings": findings_page(access.index, concerning, (), {}),
    }


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/findings", show_findings, name="access_findings"),
    path("brokers/<id:broker_id>/access/findings/accept", accept_page, name="access_accept"),
    path("brokers/<id:broker_id>/access/findings/<id:risk_id>/reopen", reopen, name="access_reopen"),
]
