"""The template tag that shows whether a dead-letter queue is scanned automatically."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

from django import template
from django.urls import reverse

from brokers.auto_scans.status import get_auto_scan_status
from brokers.registry.models import Broker
from brokers.units.patterns import escape_glob
from dashboard.accounts.rights import get_request_rights

register = template.Library()


@register.inclusion_tag("messages/auto_scans/status.html", takes_context=True)
def auto_scan_status(context: template.Context, broker: Broker, vhost: str, queue: str) -> dict[str, Any]:
    """Render one line. The view must have checked that the user may see the queue."""
    query = urlencode({"broker": broker.pk, "vhost": escape_glob(vhost), "queue": escape_glob(queue)})
    can_enable = get_request_rights(context["request"]).is_global_admin
    return {
        "status": get_auto_scan_status(broker, vhost, queue),
        "enable_url": f"{reverse('pages:auto_scans_add')}?{query}" if can_enable else "",
    }
