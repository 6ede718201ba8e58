"""The Watch live page of an exchange, and the context that a queue's page shares. Loading a page starts no tap."""

from __future__ import annotations

from typing import Any

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.messages.content import load_content_reader
from brokers.messages.tap.source import TapTarget
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Permission, Rights, get_request_rights
from dashboard.messages.actions.tap import DEFAULT_DURATION_S, preview_tap
from dashboard.messages.views.tap_viewer import MAX_LISTED


@require_safe
def exchange_tap_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    target = TapTarget(request.GET.get("vhost", ""), "exchange", request.GET.get("name", ""))
    require_vhost_access(rights, broker, target.vhost)
    return render(request, "messages/tap/page.html", build_tap_context(rights, broker, target))


def build_tap_context(rights: Rights, broker: Broker, target: TapTarget) -> dict[str, Any]:
    """Raises RefusedError without the peek permission."""
    may_reveal = rights.has_permission(Permission.REVEAL, broker.pk, target.vhost)
    context: dict[str, Any] = {
        "broker": broker,
        "target": target,
        "minutes": DEFAULT_DURATION_S // 60,
        "max_listed": MAX_LISTED,
        "may_reveal": may_reveal and load_content_reader().has_masking_rules,
    }
    try:
        return context | {"plan": preview_tap(rights, broker, target)}
    except ActionRefusedError as error:
        return context | {"problem": str(error)}


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/exchange/live", exchange_tap_page, name="exchange_tap")]
