"""The Scan button, with the alternatives for a queue that is too long for one scan."""

from typing import Any

from django import template

from brokers.registry.models import Broker
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.messages.queries.peek_callout import PeekNotice

register = template.Library()


@register.inclusion_tag("messages/scan_buttons.html", takes_context=True)
def scan_buttons(
    context: template.Context, broker: Broker, queue: VisibleQueue, plan: PeekNotice, next_url: str
) -> dict[str, Any]:
    rights = get_request_rights(context["request"])
    is_too_long = bool(plan.shortfall)
    return {
        "broker": broker,
        "queue": queue,
        "plan": plan,
        "next_url": next_url,
        "offers_collecting": is_too_long and rights.is_global_admin and not plan.consumers,
        "offers_archiving": is_too_long
        and rights.has_permission(Permission.REPLAY, broker.pk, queue.vhost, queue.name),
    }
