"""Views for the Users and Vhosts lists of the Access page, and for each broker's summary row on /access."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from dashboard.access.queries.directory import list_users, list_vhosts
from dashboard.access.queries.findings import filter_findings_by_vhost
from dashboard.access.queries.usage import get_last_seen_times
from dashboard.access.queries.visible_permissions import PermissionsUnavailableError, load_visible_permissions
from dashboard.access.views.permissions import (
    build_tab_context,
    get_access_or_error_page,
    get_security_findings_if_ready,
)
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import get_request_rights


@require_safe
def user_list(request: HttpRequest, broker_id: int) -> HttpResponse:
    access = get_access_or_error_page(request, broker_id, "permissions")
    if isinstance(access, HttpResponse):
        return access
    findings = get_security_findings_if_ready(access, request.GET.get("vhost", ""))
    directory = list_users(access.index, request.GET.dict(), findings)
    seen = get_last_seen_times(access.broker, [row.user.name for row in directory.rows], access.visible_vhosts)
    context = {"directory": directory, "rows": [(row, seen.get(row.user.name)) for row in directory.rows]}
    gaps = {"gaps": access.describe_unlisted_users(request.GET.get("vhost", ""))}
    return render(request, "access/users.html", build_tab_context(request, access, findings) | context | gaps)


@require_safe
def vhost_list(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List all vhosts of the broker, even if one is selected in the URL."""
    access = get_access_or_error_page(request, broker_id, "permissions")
    if isinstance(access, HttpResponse):
        return access
    findings = get_security_findings_if_ready(access, "")
    in_scope = None if findings is None else filter_findings_by_vhost(findings, request.GET.get("vhost", ""))
    directory = list_vhosts(access.index, request.GET.dict(), findings)
    context = {"directory": directory, "gaps": access.describe_unlisted_users()}
    return render(request, "access/vhosts.html", build_tab_context(request, access, in_scope) | context)


@require_safe
def render_broker_summary_row(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render a broker's row for /access. Each row loads separately, so a slow broker doesn't delay the page."""
    rights, vhost = get_request_rights(request), request.GET.get("vhost", "")
    broker = get_broker_or_404(rights, broker_id)
    context: dict[str, object] = {"broker": broker, "vhost": vhost}
    try:
        access = load_visible_permissions(rights, broker)
    except PermissionsUnavailableError as error:
        return render(request, "access/broker_row.html", {**context, "problem": error.detail})
    index = access.index
    context |= build_tab_context(request, access, get_security_findings_if_ready(access, vhost))
    context["users"] = len(index.by_vhost.get(vhost, ()) if vhost else index.permissions_by_user)
    return render(request, "access/broker_row.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/users", user_list, name="access_users"),
    path("brokers/<id:broker_id>/access/vhosts", vhost_list, name="access_vhosts"),
    path("brokers/<id:broker_id>/access/totals", render_broker_summary_row, name="access_totals"),
]
