"""The page at /brokers/<id>/connection: what one client does, and closing it."""

from __future__ import annotations

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.guards import broker_or_404
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.queries.connections.addresses import client_url
from dashboard.queries.connections.page import read_connection, tiles_of
from dashboard.queries.connections.reading import CONNECTED


@never_cache
@require_safe
def connection_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a connection by its handle. One that has closed and one that the user may not see look the same."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    reading = None if broker.paused else CONNECTED.newest([broker])[broker.pk]
    handle = request.GET.get("id", "")
    connection = reading.by_handle.get(handle) if reading is not None else None
    if connection is None or not rights.sees_vhost(broker.pk, connection.vhost):
        is_known = reading is not None and not reading.problem
        return _missing(request, broker, is_known=is_known)
    page = read_connection(broker, connection, sees_all_vhosts=rights.sees_whole(broker.pk))
    if page.gone:
        return _missing(request, broker, is_known=True)
    context = {
        "broker": broker,
        "vhost": connection.vhost,
        "one": connection,
        "handle": handle,
        "page": page,
        "tiles": tiles_of(connection),
        "may_close": may(rights, OPERATIONS["connection.close"], broker.pk, connection.vhost),
        "client_url": client_url(broker.pk, connection.client),
    }
    return render(request, "pages/connection.html", context)


def _missing(request: HttpRequest, broker: Broker, *, is_known: bool) -> HttpResponse:
    """Show that a connection has closed, or with `is_known=False` that the broker's connections can't be read."""
    status = HTTPStatus.NOT_FOUND if is_known else HTTPStatus.OK
    return render(request, "pages/connection_missing.html", {"broker": broker, "is_known": is_known}, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/connection", connection_page, name="connection")]
