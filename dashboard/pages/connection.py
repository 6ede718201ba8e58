"""The page at /brokers/<id>/connection: what one client does, and closing it."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.queries.connections.addresses import client_url
from dashboard.queries.connections.page import ask
from dashboard.queries.connections.reading import CONNECTED


@never_cache
@require_safe
def connection_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a connection by what stands for it in addresses. 404 where it has ended."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    reading = None if broker.paused else CONNECTED.newest([broker])[broker.pk]
    handle = request.GET.get("id", "")
    connection = reading.by_handle.get(handle) if reading is not None else None
    if connection is None or not rights.sees_vhost(broker.pk, connection.vhost):
        raise Http404("There is no such connection. It may have ended.")
    context = {
        "broker": broker,
        "one": connection,
        "key": f"c.{broker.pk}.{handle}",
        "told": ask(broker, connection, sees_all_vhosts=rights.sees_whole(broker.pk)),
        "may_close": may(rights, OPERATIONS["connection.close"], broker.pk, connection.vhost),
        "client_url": client_url(broker.pk, connection.client),
    }
    return render(request, "pages/connection.html", context)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/connection", connection_page, name="connection")]
