"""Summarizes and displays the safety copies that a user can see."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from dataclasses import dataclass, field

from django.db.models import Count, Min, QuerySet
from django.urls import reverse

from brokers.messages.archive.contents import read_content
from brokers.messages.archive_storage import iter_loaded_messages
from brokers.messages.content.reading import ContentReader
from brokers.messages.models import ArchivedMessage
from brokers.messages.safety_copies import get_safety_copies
from brokers.registry.models import Broker
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.message_view import MessageEvent, MessageView, build_message_view
from dashboard.messages.queries.scan_status import datetime_from_ms


@dataclass(slots=True)
class CopySet:
    """The safety copies that one replay kept of a queue's messages, or those that have no known replay."""

    broker: Broker
    vhost: str
    queue: str
    replay_id: int | None
    kept_at: dt.datetime | None
    may_peek: bool
    counts_by_reason: list[tuple[str, int]] = field(default_factory=list)

    @property
    def count(self) -> int:
        return sum(count for _, count in self.counts_by_reason)

    @property
    def url(self) -> str:
        query = {"vhost": self.vhost, "name": self.queue, "replay": self.replay_id or 0}
        return reverse("pages:safety_copies", args=[self.broker.pk], query=query)


def list_copy_sets(rights: Rights, broker_id: int | None, vhost: str, queue: str = "") -> list[CopySet]:
    """Return the sets of safety copies, newest first. An empty argument doesn't filter."""
    filters = {name: value for name, value in {"broker_id": broker_id, "vhost": vhost, "queue": queue}.items() if value}
    rows = get_safety_copies().filter(**filters).values_list("broker_id", "vhost", "queue", "job_id", "note")
    counted = list(rows.annotate(count=Count("pk"), kept_ms=Min("archived_ms")).order_by("-kept_ms"))
    brokers = Broker.objects.in_bulk({row[0] for row in counted})
    sets: dict[object, CopySet] = {}
    for pk, in_vhost, name, job_id, reason, count, kept_ms in counted:
        if rights.can_see_vhost(pk, in_vhost):
            may_peek = rights.has_permission(Permission.PEEK, pk, in_vhost)
            empty = CopySet(brokers[pk], in_vhost, name, job_id, datetime_from_ms(kept_ms), may_peek)
            sets.setdefault((pk, in_vhost, name, job_id), empty).counts_by_reason.append((reason, count))
    return list(sets.values())


def iter_copy_views(rows: QuerySet[ArchivedMessage], first_number: int, reader: ContentReader) -> Iterator[MessageView]:
    for number, row in enumerate(iter_loaded_messages(rows.values_list("pk", flat=True)), first_number):
        content = reader.read(read_content(row))
        kept = MessageEvent(datetime_from_ms(row.archived_ms), "ok", "ok", "Safety copy kept by", "Warren", "")
        yield build_message_view(number, content, bytes(row.digest).hex(), kept, archive_id=row.pk, note=row.note)
