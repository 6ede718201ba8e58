"""The queues that have archived messages, limited to what a user can see."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from urllib.parse import urlencode

from django.db.models import Count, Min, Sum
from django.urls import reverse

from brokers.core.text import formats
from brokers.messages.models import ArchivedMessage, Place
from brokers.registry.models import Broker
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.message_view import parse_header_timestamp


@dataclass(frozen=True, slots=True)
class ArchivedQueue:
    """One queue's archived messages. `url` is empty if the user may not peek at them."""

    broker: Broker
    vhost: str
    name: str
    count: int
    size: str
    oldest: dt.datetime | None
    url: str


def list_queues_with_archived_messages(
    rights: Rights, broker_id: int | None = None, only_vhost: str = ""
) -> tuple[ArchivedQueue, ...]:
    """Return the queues that have archived messages, those with the most messages first.

    Pass `broker_id` or `only_vhost` to filter the list.
    """
    rows = ArchivedMessage.objects.filter(place=Place.HERE)
    if broker_id is not None:
        rows = rows.filter(broker_id=broker_id)
    if only_vhost:
        rows = rows.filter(vhost=only_vhost)
    brokers = Broker.objects.in_bulk()
    counted = (
        rows.values_list("broker_id", "vhost", "queue")
        .annotate(messages=Count("id"), bytes=Sum("size"), oldest=Min("archived_ms"))
        .order_by("-messages", "broker__name", "vhost", "queue")
    )
    return tuple(
        ArchivedQueue(
            broker=brokers[pk],
            vhost=vhost,
            name=name,
            count=count,
            size=formats.format_size(size),
            oldest=parse_header_timestamp(archived_ms // 1000),
            url=get_archive_url(pk, vhost, name) if rights.has_permission(Permission.PEEK, pk, vhost) else "",
        )
        for pk, vhost, name, count, size, archived_ms in counted
        if rights.can_see_vhost(pk, vhost)
    )


def get_archive_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the URL of a queue's archived messages."""
    return f"{reverse('pages:broker_archive', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"
