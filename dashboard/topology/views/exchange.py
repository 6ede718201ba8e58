"""The page at /brokers/<id>/exchange: one exchange with its bindings."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import ANY_QUEUE, Permission, get_request_rights
from dashboard.common.queues.super_streams import find_super_stream
from dashboard.core.in_place import REFRESH_HEADER
from dashboard.timeline.queries import TimelineTarget
from dashboard.timeline.views.timeline import build_activity_context
from dashboard.topology.queries.exchange.page import build_super_stream_tiles, fetch_exchange_page


@require_safe
def exchange_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the exchange identified by the `vhost` and `name` query parameters."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    require_vhost_access(rights, broker, vhost)
    page = fetch_exchange_page(
        broker,
        vhost,
        name,
        sees_all_vhosts=rights.can_see_whole_broker(broker.pk),
        unattended=REFRESH_HEADER in request.headers,
    )
    # The default exchange can't be changed, so it has no activity.
    tab = "activity" if name and request.GET.get("tab") == "activity" else "overview"
    super_stream = find_super_stream(rights, broker_id, vhost, name)
    context = {
        "broker": broker,
        "vhost": vhost,
        "name": name,
        "page": page,
        "super_stream": super_stream,
        "tiles": build_super_stream_tiles(super_stream) if super_stream else page.tiles,
        "tab": tab,
        # Built-in exchanges can be bound, but not deleted.
        "may_bind": bool(name) and can_run_operation(rights, OPERATIONS["binding.add"], broker.pk, vhost),
        "may_delete": bool(name)
        and not name.startswith("amq.")
        and can_run_operation(rights, OPERATIONS["exchange.delete"], broker.pk, vhost),
        "may_set_policy": bool(name) and can_run_operation(rights, OPERATIONS["policy.set"], broker.pk, vhost),
        "may_watch": rights.has_permission(Permission.PEEK, broker.pk, vhost),
        "may_publish": rights.has_permission(Permission.REPLAY, broker.pk, vhost, ANY_QUEUE),
    }
    if tab == "activity":
        context |= build_activity_context(request, TimelineTarget(broker.pk, vhost, "exchange", name))
    status = HTTPStatus.NOT_FOUND if page.gone else HTTPStatus.OK
    return render(request, "topology/exchange.html", context, status=status)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/exchange", exchange_page, name="exchange")]
