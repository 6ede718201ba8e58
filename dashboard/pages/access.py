"""The Permissions tab of Access, with the permission check and the matrix, and what all Access pages share."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.forms.access import AccessCheckForm
from dashboard.pages.responses import CSV, download
from dashboard.queries.access.csv_export import Table, lines, permissions
from dashboard.queries.access.findings import in_vhost, open_findings
from dashboard.queries.access.findings_cache import findings_within
from dashboard.queries.access.matrix import matching_rows, matrix
from dashboard.queries.access.name_suggestions import suggestions
from dashboard.queries.access.question_box import answer
from dashboard.queries.access.visible_permissions import UnreadError, VisibleAccess, visible_access
from dashboard.queries.access_edits.history import count_outside_changes

# On a large broker, findings take longer than this. Pages are then shown without them.
_PATIENCE_S = 0.1


@never_cache
@require_safe
def permissions_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the permission matrix and answer a permission check. Requires the operator role."""
    access = access_or_page(request, broker_id, "permissions")
    if isinstance(access, HttpResponse):
        return access
    params, index = request.GET.dict(), access.index
    if params.get("format") == "csv":
        return as_file(access, permissions(access, matching_rows(index, params)), "permissions")
    target = request.headers.get("HX-Target", "")
    if target == "access-answer":
        return render(request, "access/answer.html", {"broker": access.broker, "answer": answer(access, params)})
    findings = findings_if_ready(access, params.get("vhost", ""))
    context = tab_context(request, access, findings)
    context["matrix"] = matrix(index, params, reverse("pages:access_user", args=[broker_id]), findings or ())
    if target == "access-matrix":
        return render(request, "access/matrix.html", context)
    context |= {
        "form": AccessCheckForm(broker_id, params),
        "answer": answer(access, params),
        "outside": count_outside_changes(access.broker, timezone.now()) if index.has_all_vhosts else None,
    }
    return render(request, "access/page.html", context)


@never_cache
@require_safe
def suggest(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Suggest names for a field of the permission check."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return HttpResponse()
    return render(request, "access/names.html", {"names": suggestions(access.index, request.GET.dict())})


def findings_if_ready(access: VisibleAccess, vhost: str) -> Sequence[AccessFinding] | None:
    """Return the open findings of a vhost (empty: all vhosts), or None while they are being computed."""
    findings = findings_within(access.index, _PATIENCE_S)
    return None if findings is None else open_findings(access.broker, in_vhost(findings, vhost), timezone.now())[0]


def tab_context(
    request: HttpRequest, access: VisibleAccess, findings: Sequence[AccessFinding] | None
) -> dict[str, object]:
    """Return the context that every tab needs. `findings` are counted on the Findings tab."""
    return {
        "broker": access.broker,
        "seen": access,
        "vhost": request.GET.get("vhost", ""),
        "count": None if findings is None else len(findings),
        "may_edit": rights_for(request).may(Role.ADMINISTRATOR, access.broker.pk),
        "has_history": access.index.has_all_vhosts,
    }


def access_or_page(request: HttpRequest, broker_id: int, tab: str = "") -> VisibleAccess | HttpResponse:
    """Return the permissions that the member may see, or an error page for `tab` if they can't be read."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    try:
        return visible_access(rights, broker)
    except UnreadError as error:
        if "HX-Request" in request.headers:
            # Show the error as a full page, not inside the fragment.
            return HttpResponse(headers={"HX-Refresh": "true"})
        context = {
            "broker": broker,
            "problem": error,
            "may_edit": rights.may(Role.ADMINISTRATOR, broker_id),
            "tab": tab,
            # The history is stored in Warren, so it is still available.
            "has_history": rights.may(Role.OPERATOR, broker_id),
        }
        return render(request, "access/unread.html", context)


def as_file(access: VisibleAccess, table: Table, name: str) -> HttpResponse:
    """Return a table as a CSV download, with a byte-order mark so that Excel reads `größe`."""
    at = f"{access.read_at:%Y%m%dT%H%M%SZ}"
    return download(chain(["\ufeff"], lines(access, table)), CSV, f"access-{access.broker.pk}-{name}-{at}.csv")


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access", permissions_page, name="access"),
    path("brokers/<id:broker_id>/access/names", suggest, name="access_names"),
]
