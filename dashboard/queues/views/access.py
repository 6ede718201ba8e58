"""The Access tab of a queue. The same view shows who can use an exchange."""

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.rabbitmq.permissions.question import resolve_exchange_label
from dashboard.access.queries.csv_export import build_object_access_table
from dashboard.access.queries.existence import check_whether_object_exists
from dashboard.access.queries.queue_or_exchange import compute_user_access_to_object, compute_warren_access_to_object
from dashboard.access.views.objects import get_vhost_or_404
from dashboard.access.views.permissions import build_csv_download, get_access_or_error_page
from dashboard.accounts.rights import get_request_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.queues.views.header import build_header_context


@require_safe
def queue_or_exchange_access_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show each user's permissions on a queue or an exchange."""
    access = get_access_or_error_page(request, broker_id)
    if isinstance(access, HttpResponse):
        return access
    vhost = get_vhost_or_404(request, access, "vhost")
    kind = "exchange" if "exchange" in request.GET else "queue"
    name = resolve_exchange_label(request.GET[kind]) if kind == "exchange" else request.GET.get(kind, "")
    users = compute_user_access_to_object(access.index, access.live, vhost, kind, name)
    warren = compute_warren_access_to_object(access, vhost, kind, name)
    gaps = f"{users.gaps} {access.backend_note}".strip()
    if request.GET.get("format") == "csv":
        return build_csv_download(access, build_object_access_table(vhost, kind, name, users, warren, gaps), kind)
    context = {"broker": access.broker, "seen": access, "vhost": vhost, "kind": kind, "name": name, "who": users}
    context |= {"warren": warren, "gaps": gaps}
    context["is_stream"] = kind == "queue" and (vhost, name) in access.index.access.streams
    context["revoked"] = access.live.list_revoked_clients(vhost, name if kind == "queue" else "")
    context["there"] = check_whether_object_exists(access, vhost, kind, name)
    if kind == "queue" and (queue := find_queue(get_request_rights(request), broker_id, vhost, name, clock.now_ms())):
        context |= build_header_context(request, queue, "access")
    return render(request, "access/object.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/object", queue_or_exchange_access_page, name="access_object"),
]
