"""The pages under /brokers/<id>/access of one user, one vhost, and one queue or exchange."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from brokers.rabbitmq.permissions.model import User
from dashboard.accounts.rights import rights_for
from dashboard.pages.access import access_or_page, as_file
from dashboard.pages.access_findings import findings_context
from dashboard.pages.queue_header import queue_header
from dashboard.queries.access.csv_export import of_object, of_permitted, permissions
from dashboard.queries.access.existence import existence
from dashboard.queries.access.queue_or_exchange import object_access
from dashboard.queries.access.user_in_vhost import objects
from dashboard.queries.access.user_or_vhost import of_user, of_vhost
from dashboard.queries.access.visible_permissions import VisibleAccess
from dashboard.queries.operations.vhost import vhost_settings
from dashboard.queries.queue_page.visible_queue import find_queue


@never_cache
@require_safe
def user_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show what a user of the broker may do, vhost by vhost."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    name = request.GET.get("name", "")
    user = access.index.access.users.get(name)
    if user is None:
        raise Http404(f"User {name} does not exist on {access.broker.name}, or you don't have permission to view it.")
    if "vhost" in request.GET:
        return _in_vhost(request, access, user)
    if request.GET.get("format") == "csv":
        rows = access.index.by_user.get(name, {})
        topics = [row for vhost in rows for row in access.index.access.topics.get((name, vhost), ())]
        return as_file(access, permissions(access, rows.values(), topics), "user")
    context = {
        "user": user,
        "reach": of_user(access.index, name, request.path),
        **findings_context(request, access, user=name),
    }
    return render(request, "access/user.html", context)


def _in_vhost(request: HttpRequest, access: VisibleAccess, user: User) -> HttpResponse:
    """Show each queue and exchange of a vhost that the user has permissions on."""
    vhost = _vhost(request, access, "vhost")
    row = access.index.access.rows.get((user.name, vhost))
    if row is None:
        raise Http404(f"{user.name} has no permissions in vhost {vhost}.")
    permitted = objects(access.index, row)
    if request.GET.get("format") == "csv":
        return as_file(access, of_permitted(permitted), "objects")
    context = {
        "user": user,
        "vhost": vhost,
        "objects": permitted,
        "topics": access.index.access.topics.get((user.name, vhost), ()),
        **findings_context(request, access, user=user.name, vhost=vhost),
    }
    return render(request, "access/objects.html", context)


@never_cache
@require_safe
def vhost_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show who reaches a vhost, and what each may do there."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    vhost = _vhost(request, access, "name")
    if request.GET.get("format") == "csv":
        rows = access.index.by_vhost.get(vhost, {})
        topics = [row for user in rows for row in access.index.access.topics.get((user, vhost), ())]
        return as_file(access, permissions(access, rows.values(), topics), "vhost")
    address = reverse("pages:access_user", args=[broker_id])
    findings = findings_context(request, access, vhost=vhost)
    settings = vhost_settings(rights_for(request), access.broker, vhost)
    context = {"vhost": vhost, "reach": of_vhost(access.index, vhost, address), "settings": settings, **findings}
    return render(request, "access/vhost.html", context)


@never_cache
@require_safe
def object_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show who may do what to a queue or an exchange."""
    access = access_or_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    vhost = _vhost(request, access, "vhost")
    kind = "exchange" if "exchange" in request.GET else "queue"
    name = request.GET.get(kind, "")
    users = object_access(access.index, vhost, kind, name)
    if request.GET.get("format") == "csv":
        return as_file(access, of_object(vhost, kind, name, users), kind)
    context = {"broker": access.broker, "seen": access, "vhost": vhost, "kind": kind, "name": name, "who": users}
    context["there"] = existence(access, vhost, kind, name)
    if kind == "queue" and (queue := find_queue(rights_for(request), broker_id, vhost, name, leases.now_ms())):
        context |= queue_header(request, queue, "access")
    return render(request, "access/object.html", context)


def _vhost(request: HttpRequest, access: VisibleAccess, field: str) -> str:
    vhost = request.GET.get(field, "")
    if vhost not in access.index.access.vhosts:
        raise Http404(f"Vhost {vhost} does not exist on {access.broker.name}, or you don't have permission to view it.")
    return vhost


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/user", user_page, name="access_user"),
    path("brokers/<id:broker_id>/access/vhost", vhost_page, name="access_vhost"),
    path("brokers/<id:broker_id>/access/object", object_page, name="access_object"),
]
