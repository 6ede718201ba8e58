"""The Users and Vhosts tabs of Access, and a broker's totals for the list of all brokers."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.rights import rights_for
from dashboard.pages.access import access_or_page, findings_if_ready, tab_context
from dashboard.queries.access.directory import list_users, list_vhosts
from dashboard.queries.access.findings import in_vhost
from dashboard.queries.access.visible_permissions import UnreadError, visible_access


@never_cache
@require_safe
def users(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the broker's users."""
    access = access_or_page(request, broker_id, "users")
    if isinstance(access, HttpResponse):
        return access
    findings = findings_if_ready(access, request.GET.get("vhost", ""))
    directory = list_users(access.index, request.GET.dict(), findings)
    return render(request, "access/users.html", {**tab_context(request, access, findings), "directory": directory})


@never_cache
@require_safe
def vhosts(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List all vhosts of the broker. The selected vhost only affects the count on the Findings tab."""
    access = access_or_page(request, broker_id, "vhosts")
    if isinstance(access, HttpResponse):
        return access
    findings = findings_if_ready(access, "")
    in_scope = None if findings is None else in_vhost(findings, request.GET.get("vhost", ""))
    directory = list_vhosts(access.index, request.GET.dict(), findings)
    return render(request, "access/vhosts.html", {**tab_context(request, access, in_scope), "directory": directory})


@never_cache
@require_safe
def totals(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Render a broker's row for /access. Each row loads separately, so a slow broker doesn't delay the page."""
    rights, vhost = rights_for(request), request.GET.get("vhost", "")
    broker = broker_or_404(rights, broker_id)
    context: dict[str, object] = {"broker": broker, "vhost": vhost}
    try:
        access = visible_access(rights, broker)
    except UnreadError as error:
        return render(request, "access/broker_row.html", {**context, "problem": error.sentence})
    index = access.index
    context |= tab_context(request, access, findings_if_ready(access, vhost))
    context["users"] = len(index.by_vhost.get(vhost, ()) if vhost else index.by_user)
    return render(request, "access/broker_row.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/users", users, name="access_users"),
    path("brokers/<id:broker_id>/access/vhosts", vhosts, name="access_vhosts"),
    path("brokers/<id:broker_id>/access/totals", totals, name="access_totals"),
]
