"""The Permissions tab of the Access page, and helpers shared by all tabs of that page."""

from collections.abc import Sequence
from itertools import chain

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.access.forms.checks import AccessCheckForm
from dashboard.access.queries.csv_export import Table, build_answer_table, build_permissions_table, generate_access_csv
from dashboard.access.queries.edits.history import count_changes_made_outside_warren
from dashboard.access.queries.findings import filter_findings_by_vhost, split_open_and_accepted_findings
from dashboard.access.queries.findings_cache import wait_for_all_findings
from dashboard.access.queries.matrix import build_permission_matrix, filter_permission_rows
from dashboard.access.queries.name_suggestions import suggest_names
from dashboard.access.queries.permission_check import run_permission_check
from dashboard.access.queries.visible_permissions import (
    PermissionsUnavailableError,
    VisibleAccess,
    load_visible_permissions,
)
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.core.in_place import build_refresh_response
from dashboard.core.responses import CSV, build_download_response

# On a large broker, findings take longer than this. Pages are then shown without them.
_PATIENCE_S = 0.1


@require_safe
def permissions_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the permission matrix, and the result of a submitted permission check. Requires the operator role."""
    access = get_access_or_error_page(request, broker_id, "permissions")
    if isinstance(access, HttpResponse):
        return access
    params, index = request.GET.dict(), access.index
    answer = run_permission_check(access, params)
    if params.get("format") == "csv" and answer and answer.question:
        return build_csv_download(access, build_answer_table(answer, answer.question), "check")
    if params.get("format") == "csv" and answer is None:
        vhost, searches = params.get("vhost", ""), {name: params.get(f"find_{name}", "") for name in ("user", "vhost")}
        clients = (
            client
            for client in access.live.list_vhost_clients(vhost)
            if all(text.casefold() in getattr(client, name).casefold() for name, text in searches.items())
        )
        table = build_permissions_table(
            access, filter_permission_rows(index, params), (), clients, access.describe_gaps(vhost)
        )
        return build_csv_download(access, table, "permissions")
    target = request.headers.get("HX-Target", "")
    if target == "access-answer":
        return render(request, "access/answer.html", {"broker": access.broker, "answer": answer})
    findings = get_security_findings_if_ready(access, params.get("vhost", ""))
    context = build_tab_context(request, access, findings)
    context["matrix"] = build_permission_matrix(index, params, broker_id, findings or ())
    if target == "access-matrix":
        return render(request, "access/matrix.html", context)
    context |= {
        "form": AccessCheckForm(broker_id, params),
        "gaps": access.describe_unlisted_users(params.get("vhost", "")),
        "answer": answer,
        "outside": count_changes_made_outside_warren(access.broker, clock.now()) if index.has_all_vhosts else None,
    }
    return render(request, "access/page.html", context)


@require_safe
def render_autocomplete_suggestions(request: HttpRequest, broker_id: int) -> HttpResponse:
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return HttpResponse()
    return render(request, "access/names.html", {"names": suggest_names(access.index, request.GET.dict())})


def get_security_findings_if_ready(access: VisibleAccess, vhost: str) -> Sequence[AccessFinding] | None:
    """Return the open findings, or None while they are being computed. An empty `vhost` means all vhosts."""
    findings = wait_for_all_findings(access, _PATIENCE_S)
    if findings is None:
        return None
    return split_open_and_accepted_findings(access.broker, filter_findings_by_vhost(findings, vhost))[0]


def build_tab_context(
    request: HttpRequest, access: VisibleAccess, findings: Sequence[AccessFinding] | None
) -> dict[str, object]:
    """Return the template context that all tabs of the Access page share."""
    return {
        "broker": access.broker,
        "seen": access,
        "vhost": request.GET.get("vhost", ""),
        "count": None if findings is None else len(findings),
        "may_edit": get_request_rights(request).has_role(Role.ADMINISTRATOR, access.broker.pk),
        "has_history": access.index.has_all_vhosts,
    }


def get_access_or_error_page(request: HttpRequest, broker_id: int, tab: str = "") -> VisibleAccess | HttpResponse:
    """Return the RabbitMQ permissions that the signed-in user may see, or an error page if loading fails."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    try:
        return load_visible_permissions(rights, broker)
    except PermissionsUnavailableError as error:
        if "HX-Request" in request.headers:
            # Show the error as a full page, not inside the fragment.
            return build_refresh_response()
        context = {
            "broker": broker,
            "problem": error,
            "may_edit": rights.has_role(Role.ADMINISTRATOR, broker_id),
            "tab": tab,
            # The history is stored in Warren, so it is still available.
            "has_history": rights.has_role(Role.OPERATOR, broker_id),
        }
        return render(request, "access/unread.html", context)


def build_csv_download(access: VisibleAccess, table: Table, name: str) -> HttpResponse:
    """Return a table as a CSV download, with a byte-order mark so that Excel reads it as UTF-8."""
    at = f"{access.read_at:%Y%m%dT%H%M%SZ}"
    return build_download_response(
        chain(["\ufeff"], generate_access_csv(access, table)), CSV, f"access-{access.broker.pk}-{name}-{at}.csv"
    )


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access", permissions_page, name="access"),
    path("brokers/<id:broker_id>/access/names", render_autocomplete_suggestions, name="access_names"),
]
