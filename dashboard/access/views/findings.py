"""Views for listing security findings and accepting them as known risks."""

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.access.analysis.fixes import KEY, get_finding_key
from brokers.access.live import REVOKED_ACCESS
from dashboard.access.actions import accepted_risks
from dashboard.access.forms.checks import AcceptRiskForm
from dashboard.access.queries.csv_export import build_findings_table
from dashboard.access.queries.findings import (
    build_findings_page,
    filter_findings,
    filter_findings_by_vhost,
    find_similar_findings,
    split_open_and_accepted_findings,
)
from dashboard.access.queries.findings_cache import wait_for_all_findings
from dashboard.access.queries.markup import render_quoted_text_as_code
from dashboard.access.queries.visible_permissions import VisibleAccess
from dashboard.access.views.permissions import build_csv_download, build_tab_context, get_access_or_error_page
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.core.in_place import get_dialog_parent_url

# How long the page waits. On a larger broker, it loads the findings afterwards.
_PATIENCE_S = 1.5
# How long an export or the accept form waits.
_LONGEST_S = 60


@require_safe
def security_findings_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the open findings of the selected vhost, most severe first."""
    access = get_access_or_error_page(request, broker_id, "findings")
    if isinstance(access, HttpResponse):
        return access
    is_export = request.GET.get("format") == "csv"
    findings = wait_for_all_findings(access, _LONGEST_S if is_export else _PATIENCE_S)
    if findings is None:
        return render(request, "access/findings.html", build_tab_context(request, access, None))
    filters = request.GET.dict()
    unaccepted, accepted = split_open_and_accepted_findings(
        access.broker, filter_findings_by_vhost(findings, filters.pop("vhost", ""))
    )
    if is_export:
        return build_csv_download(access, build_findings_table(filter_findings(unaccepted, filters)), "findings")
    context = {"findings": build_findings_page(access.index, unaccepted, accepted, filters), "asked": filters}
    context["gaps"] = access.describe_unlisted_users(request.GET.get("vhost", ""))
    return render(request, "access/findings.html", build_tab_context(request, access, unaccepted) | context)


@require_http_methods(["GET", "POST"])
def accept_risk(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Accept a finding, and optionally the others in its group, as a known risk for a limited time."""
    get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    entered = request.POST if request.method == "POST" else request.GET
    key = tuple(entered.get(name, "") for name in KEY)
    unaccepted, _ = split_open_and_accepted_findings(access.broker, wait_for_all_findings(access, _LONGEST_S) or ())
    finding = next((finding for finding in unaccepted if _is_same_key(get_finding_key(finding), key)), None)
    if finding is None:
        raise Http404("This risk no longer exists, or is already silenced.")
    alike = find_similar_findings(finding, unaccepted)
    form = AcceptRiskForm(request.POST if request.method == "POST" else None, len(alike))
    if form.is_valid():
        chosen, days = alike if form.cleaned_data.get("alike") else [finding], int(form.cleaned_data["days"])
        accepted_risks.accept_risks(
            get_request_actor(request), access.broker, chosen, form.cleaned_data["reason"], days
        )
        messages.success(request, f"Silenced for {days} days.")
        return redirect(get_dialog_parent_url(request) or reverse("pages:access_findings", args=[broker_id]))
    context = {
        "broker": access.broker,
        "key": dict(zip(KEY, key, strict=True)),
        "says": render_quoted_text_as_code(finding.says),
        "form": form,
        "back": reverse("pages:access_findings", args=[broker_id]),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, "access/accept.html", context, status=status)


def _is_same_key(first: tuple[str, ...], second: tuple[str, ...]) -> bool:
    # A pasted pattern can contain line breaks, which a browser submits as CRLF.
    return all(one.splitlines() == other.splitlines() for one, other in zip(first, second, strict=True))


def build_findings_context(
    request: HttpRequest, access: VisibleAccess, *, user: str = "", vhost: str = ""
) -> dict[str, object]:
    """Return the context for a user's or vhost's page. Its findings are empty while they are being computed."""
    findings = wait_for_all_findings(access, _PATIENCE_S / 10)
    unaccepted, _ = split_open_and_accepted_findings(access.broker, findings or ())
    concerning = [finding for finding in filter_findings_by_vhost(unaccepted, vhost) if user in {"", finding.user}]
    # These pages list the open connections separately.
    concerning = [finding for finding in concerning if finding.code != REVOKED_ACCESS]
    return {
        "broker": access.broker,
        "seen": access,
        "may_edit": get_request_rights(request).has_role(Role.ADMINISTRATOR, access.broker.pk),
        "checked": findings is not None,
        "findings": build_findings_page(access.index, concerning, (), {}),
    }


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/findings", security_findings_page, name="access_findings"),
    path("brokers/<id:broker_id>/access/findings/accept", accept_risk, name="access_accept"),
]
