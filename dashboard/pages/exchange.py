"""The page at /brokers/<id>/exchange: one exchange with its bindings."""

from __future__ import annotations

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Power, rights_for
from dashboard.queries.activity import recent_activity
from dashboard.queries.exchange.page import read_exchange


@never_cache
@require_safe
def exchange_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show an exchange by `vhost` and `name`."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    check_vhost(rights, broker, vhost)
    page = read_exchange(broker, vhost, name, sees_all_vhosts=rights.sees_whole(broker.pk))
    # The default exchange can't be changed, so it has no activity.
    tab = "activity" if name and request.GET.get("tab") == "activity" else "overview"
    context = {
        "broker": broker,
        "vhost": vhost,
        "name": name,
        "page": page,
        "tab": tab,
        "activity": recent_activity(rights, broker.pk, vhost, "exchange", name) if tab == "activity" else (),
        # Built-in exchanges can be bound, but not deleted.
        "may_bind": bool(name) and may(rights, OPERATIONS["binding.add"], broker.pk, vhost),
        "may_delete": bool(name)
        and not name.startswith("amq.")
        and may(rights, OPERATIONS["exchange.delete"], broker.pk, vhost),
        "may_set_policy": bool(name) and may(rights, OPERATIONS["policy.set"], broker.pk, vhost),
        "may_publish": rights.can(Power.REPLAY, broker.pk, vhost),
    }
    return render(request, "pages/exchange.html", context, status=HTTPStatus.NOT_FOUND if page.gone else HTTPStatus.OK)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/exchange", exchange_page, name="exchange")]
