"""What Warren remembers of the failure groups of a queue from one reading of all its letters to the next."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from django.db import transaction
from django.db.models import QuerySet

from brokers.messages.models import FailureGroup
from brokers.messages.scan import LetterGroup
from brokers.registry.models import Broker


def known_groups(broker: Broker, vhost: str, queue: str) -> dict[str, FailureGroup]:
    """Return the groups of a queue as they were read last, by their keys."""
    return {row.key: row for row in _of(broker, vhost, queue)}


def note_reading(
    broker: Broker, vhost: str, queue: str, groups: Sequence[LetterGroup], at_ms: int
) -> Mapping[str, FailureGroup]:
    """Remember the groups of all letters of a queue; return what was known before.

    A group that is gone is forgotten, unless somebody wrote a note about it or silenced it.
    """
    with transaction.atomic():
        before = known_groups(broker, vhost, queue)
        rows = _of(broker, vhost, queue)
        rows.filter(note="", silenced=False).exclude(key__in=[group.key for group in groups]).delete()
        rows.update(count=0, read_ms=at_ms)
        FailureGroup.objects.bulk_create(
            [
                FailureGroup(
                    broker=broker,
                    vhost=vhost,
                    queue=queue,
                    key=group.key,
                    # PostgreSQL stores no NUL.
                    title=group.title.replace("\x00", ""),
                    count=group.count,
                    read_ms=at_ms,
                )
                for group in groups
            ],
            update_conflicts=True,
            unique_fields=["broker", "vhost", "queue", "key"],
            update_fields=["title", "count", "read_ms"],
        )
    return before


def _of(broker: Broker, vhost: str, queue: str) -> QuerySet[FailureGroup]:
    return FailureGroup.objects.filter(broker=broker, vhost=vhost, queue=queue)
