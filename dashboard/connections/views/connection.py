"""The detail page of a client connection, at /brokers/<id>/connection."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import get_request_rights
from dashboard.common.links.connections import build_client_url
from dashboard.connections.queries.page import build_connection_tiles, fetch_connection_page
from dashboard.connections.queries.reading import CONNECTED


@require_safe
def connection_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a client connection. If the user isn't allowed to see it, respond as if it were closed."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    reading = None if broker.paused else CONNECTED.fetch_latest_results([broker])[broker.pk]
    handle = request.GET.get("id", "")
    connection = reading.connections_by_name_hash.get(handle) if reading is not None else None
    if connection is None or not rights.can_see_vhost(broker.pk, connection.vhost):
        is_known = reading is not None and not reading.problem
        return _render_connection_not_found_page(request, broker, is_known=is_known)
    page = fetch_connection_page(broker, connection, sees_all_vhosts=rights.can_see_whole_broker(broker.pk))
    if page.gone:
        return _render_connection_not_found_page(request, broker, is_known=True)
    context = {
        "broker": broker,
        "vhost": connection.vhost,
        "one": connection,
        "handle": handle,
        "page": page,
        "tiles": build_connection_tiles(connection),
        "may_close": can_run_operation(rights, OPERATIONS["connection.close"], broker.pk, connection.vhost),
        "client_url": build_client_url(broker.pk, connection.client),
    }
    return render(request, "connections/connection.html", context)


def _render_connection_not_found_page(request: HttpRequest, broker: Broker, *, is_known: bool) -> HttpResponse:
    """Report that the connection is closed or, without `is_known`, that the connections could not be read."""
    status = HTTPStatus.NOT_FOUND if is_known else HTTPStatus.OK
    return render(
        request, "connections/connection_missing.html", {"broker": broker, "is_known": is_known}, status=status
    )


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/connection", connection_page, name="connection")]
