"""The Watch live page of a queue or exchange. Loading it starts no tap."""

from typing import Any, Literal

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.messages.content.reading import load_content_reader
from brokers.messages.tap import DEFAULT_DURATION_S
from brokers.messages.tap.firehose import TapTarget
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.messages.actions.tap import preview_tap
from dashboard.messages.views.tap_viewer import MAX_LISTED


@require_safe
def tap_page(request: HttpRequest, broker_id: int, kind: Literal["queue", "exchange"]) -> HttpResponse:
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    target = TapTarget(request.GET.get("vhost", ""), kind, request.GET.get("name", ""))
    require_vhost_access(rights, broker, target.vhost)
    may_reveal = rights.has_permission(Permission.REVEAL, broker.pk, target.vhost, target.queue)
    context: dict[str, Any] = {
        "broker": broker,
        "target": target,
        "object_page": f"pages:{kind}",
        "list_page": f"pages:broker_{kind}s",
        "list_title": f"{kind.title()}s",
        "minutes": DEFAULT_DURATION_S // 60,
        "max_listed": MAX_LISTED,
        "may_reveal": may_reveal and load_content_reader().has_masking_rules,
    }
    try:
        context["plan"] = preview_tap(rights, broker, target)
    except ActionRefusedError as error:
        context["problem"] = str(error)
    return render(request, "messages/tap/page.html", context)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue/live", tap_page, {"kind": "queue"}, name="queue_tap"),
    path("brokers/<id:broker_id>/exchange/live", tap_page, {"kind": "exchange"}, name="exchange_tap"),
]
