"""Records and looks up which RabbitMQ user made each change on a broker."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import batched
from typing import Final, NamedTuple

from django.dispatch import Signal

from brokers.access.usage.models import ChangeEvent
from brokers.access.usage.store import compute_digest
from brokers.core.nul_characters import replace_nul_characters

# Sent with `broker_id` and `since_ms` after the listener has stored authors.
authors_stored = Signal()

MAX_EVENTS: Final = 50_000
# Covers the time that a reading takes, and the management API's caches.
_SLACK_MS: Final = 10_000
_CHUNK: Final = 500
_LISTED: Final = 3
_DESCRIPTIONS: Final = {"rmq-cli": "rabbitmqctl", "rmq-internal": "RabbitMQ"}


class AuthoredChange(NamedTuple):
    subject: str
    deleted: bool
    author: str


def hash_object_identity(kind: str, *names: str) -> str:
    """Return a hash that identifies a broker object. For a queue, `names` is the vhost and the queue name."""
    return compute_digest((kind, *map(replace_nul_characters, names)))


def save_authors(broker_id: int, changes: Mapping[AuthoredChange, int]) -> None:
    """Store who made each change and when, keeping only the newest `MAX_EVENTS` rows."""
    if not changes:
        return
    rows = (ChangeEvent(broker_id=broker_id, at_ms=at_ms, **change._asdict()) for change, at_ms in changes.items())
    ChangeEvent.objects.bulk_create(rows, batch_size=_CHUNK)
    stored = ChangeEvent.objects.filter(broker_id=broker_id)
    for pk in stored.order_by("-pk").values_list("pk", flat=True)[MAX_EVENTS : MAX_EVENTS + 1]:
        stored.filter(pk__lte=pk).delete()
    authors_stored.send_robust(None, broker_id=broker_id, since_ms=min(changes.values()) - _SLACK_MS)


def has_recorded_who_made_changes(broker_id: int) -> bool:
    """Return whether the event listener has recently recorded who made a change on this broker."""
    return ChangeEvent.objects.filter(broker_id=broker_id).exists()


class AuthorLookup:
    """Looks up which RabbitMQ users changed a given set of objects."""

    def __init__(self, broker_id: int, subjects: Iterable[str]) -> None:
        self._events: dict[tuple[str, bool], list[tuple[int, str]]] = defaultdict(list)
        for wanted in batched(set(subjects), _CHUNK, strict=False):
            rows = ChangeEvent.objects.filter(broker_id=broker_id, subject__in=wanted)
            for subject, deleted, at_ms, author in rows.values_list("subject", "deleted", "at_ms", "author"):
                self._events[subject, deleted].append((at_ms, author))

    def find_authors(self, subject: str, since_ms: int, until_ms: int, *, deleted: bool) -> set[str]:
        events = self._events.get((subject, deleted), ())
        exact = {author for at_ms, author in events if since_ms <= at_ms <= until_ms}
        return exact or {author for at_ms, author in events if since_ms - _SLACK_MS <= at_ms <= until_ms + _SLACK_MS}


def describe_authors(authors: Iterable[str]) -> str:
    names = sorted(_DESCRIPTIONS.get(author, author) for author in authors)
    more = f" and {len(names) - _LISTED:,} more" if len(names) > _LISTED else ""
    return ", ".join(names[:_LISTED]) + more
