"""The queues that have archived messages, limited to what a user can see."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from urllib.parse import urlencode

from django.db.models import Count, Min, Sum
from django.urls import reverse

from brokers.messages.models import InboxLetter, Place
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.accounts.rights import Power, Rights
from dashboard.queries.letters.letter import moment


@dataclass(frozen=True, slots=True)
class InboxQueue:
    """One queue's archived messages. `url` is empty if the user may not peek at them."""

    broker: Broker
    vhost: str
    name: str
    count: int
    size: str
    oldest: dt.datetime | None
    url: str


def inbox_queues(rights: Rights, broker_id: int | None = None, only_vhost: str = "") -> tuple[InboxQueue, ...]:
    """Return the queues in a scope that have archived messages, largest first."""
    rows = InboxLetter.objects.filter(place=Place.HERE)
    if broker_id is not None:
        rows = rows.filter(broker_id=broker_id)
    if only_vhost:
        rows = rows.filter(vhost=only_vhost)
    brokers = Broker.objects.in_bulk()
    counted = (
        rows.values_list("broker_id", "vhost", "queue")
        .annotate(letters=Count("id"), bytes=Sum("size"), oldest=Min("taken_ms"))
        .order_by("-letters", "broker__name", "vhost", "queue")
    )
    return tuple(
        InboxQueue(
            broker=brokers[pk],
            vhost=vhost,
            name=name,
            count=count,
            size=formats.size(size),
            oldest=moment(taken_ms // 1000),
            url=inbox_url(pk, vhost, name) if rights.can(Power.LOOK, pk, vhost) else "",
        )
        for pk, vhost, name, count, size, taken_ms in counted
        if rights.sees_vhost(pk, vhost)
    )


def inbox_url(broker_id: int, vhost: str, name: str) -> str:
    """Return the URL of a queue's archived messages."""
    return f"{reverse('pages:broker_inbox', args=[broker_id])}?{urlencode({'vhost': vhost, 'name': name})}"
