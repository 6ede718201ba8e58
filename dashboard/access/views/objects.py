"""The Access pages for a single user or vhost."""

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.rabbitmq.permissions.model import User
from dashboard.access.queries.connected_clients import fetch_connected_clients
from dashboard.access.queries.csv_export import build_permissions_table, build_permitted_objects_table
from dashboard.access.queries.usage import get_user_activity
from dashboard.access.queries.user_in_vhost import find_permitted_objects
from dashboard.access.queries.user_or_vhost import build_user_permission_table, build_vhost_permission_table
from dashboard.access.queries.visible_permissions import VisibleAccess
from dashboard.access.views.findings import build_findings_context
from dashboard.access.views.permissions import build_csv_download, get_access_or_error_page
from dashboard.accounts.rights import get_request_rights
from dashboard.operations.queries.vhost import fetch_vhost_settings


@require_safe
def user_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    name = request.GET.get("name", "")
    clients = access.live.list_clients(name)
    gaps = f"{access.live.describe_doubts(user=name)} {access.live.note}".strip()
    user = access.index.access.users.get(name) or (User(name) if clients else None)
    if user is None:
        raise Http404(f"User {name} does not exist on {access.broker.name}, or you don't have permission to view it.")
    if "vhost" in request.GET:
        return _render_user_permissions_in_vhost(request, access, user)
    if request.GET.get("format") == "csv":
        rows = access.index.permissions_by_user.get(name, {})
        topics = [row for vhost in rows for row in access.index.access.topics.get((name, vhost), ())]
        return build_csv_download(access, build_permissions_table(access, rows.values(), topics, clients, gaps), "user")
    context = {
        "user": user,
        "clients": clients,
        "connected": fetch_connected_clients(access, name),
        "gaps": gaps,
        "is_listed": name in access.index.access.users,
        "reach": build_user_permission_table(access.index, name, request.path),
        "granted_vhosts": access.index.permissions_by_user.get(name, {}),
        "activity": get_user_activity(access.broker, name, access.visible_vhosts),
        **build_findings_context(request, access, user=name),
    }
    return render(request, "access/user.html", context)


def _render_user_permissions_in_vhost(request: HttpRequest, access: VisibleAccess, user: User) -> HttpResponse:
    vhost = get_vhost_or_404(request, access, "vhost")
    row = access.index.access.rows.get((user.name, vhost))
    if row is None:
        raise Http404(f"{user.name} has no permissions in vhost {vhost}.")
    permitted = find_permitted_objects(access.index, row)
    if request.GET.get("format") == "csv":
        return build_csv_download(access, build_permitted_objects_table(permitted), "objects")
    context = {
        "user": user,
        "vhost": vhost,
        "objects": permitted,
        "topics": access.index.access.topics.get((user.name, vhost), ()),
        **build_findings_context(request, access, user=user.name, vhost=vhost),
    }
    return render(request, "access/objects.html", context)


@require_safe
def vhost_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    vhost = get_vhost_or_404(request, access, "name")
    clients, gaps = access.live.list_vhost_clients(vhost), access.describe_gaps(vhost)
    if request.GET.get("format") == "csv":
        rows = access.index.by_vhost.get(vhost, {})
        topics = [row for user in rows for row in access.index.access.topics.get((user, vhost), ())]
        return build_csv_download(
            access, build_permissions_table(access, rows.values(), topics, clients, gaps), "vhost"
        )
    address = reverse("pages:access_user", args=[broker_id])
    findings = build_findings_context(request, access, vhost=vhost)
    settings = fetch_vhost_settings(get_request_rights(request), access.broker, vhost)
    context = {
        "vhost": vhost,
        "reach": build_vhost_permission_table(access.index, vhost, address),
        "settings": settings,
        "clients": clients,
        "other_count": sum(not one.may_connect for one in clients),
        "gaps": gaps,
        **findings,
    }
    return render(request, "access/vhost.html", context)


def get_vhost_or_404(request: HttpRequest, access: VisibleAccess, field: str) -> str:
    vhost = request.GET.get(field, "")
    if vhost not in access.index.access.vhosts:
        raise Http404(f"Vhost {vhost} does not exist on {access.broker.name}, or you don't have permission to view it.")
    return vhost


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/user", user_page, name="access_user"),
    path("brokers/<id:broker_id>/access/vhost", vhost_page, name="access_vhost"),
]
