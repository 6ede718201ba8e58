"""The template tag that shows whether a dead-letter queue is scanned automatically or collected."""

from typing import Any

from django import template

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.follow.status import get_auto_scan_status
from brokers.registry.models import Broker
from dashboard.accounts.rights import get_request_rights
from dashboard.messages.queries.auto_scans import build_follow_url

register = template.Library()


@register.inclusion_tag("messages/auto_scans/status.html", takes_context=True)
def auto_scan_status(context: template.Context, broker: Broker, vhost: str, queue: str) -> dict[str, Any]:
    """Render one line. The view must have checked that the user may see the queue."""
    follow_url = build_follow_url(broker.pk, vhost, queue, next=build_dead_letters_url(broker.pk, vhost, queue))
    can_enable = get_request_rights(context["request"]).is_global_admin
    return {
        "status": get_auto_scan_status(broker, vhost, queue),
        "follow_url": follow_url if can_enable else "",
    }
