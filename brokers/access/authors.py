"""Uses broker events to find out who changed users or permissions outside Warren."""

from typing import Any, Final

from brokers.access.models import AccessChange
from brokers.access.records import RecordKind
from brokers.access.usage.authors import (
    AuthorLookup,
    describe_authors,
    has_recorded_who_made_changes,
    hash_object_identity,
)

_MAX_CHANGES: Final = 2_000


def record_access_change_authors(broker_id: int, since_ms: int, **_: Any) -> None:
    """Copy the authors of changes since `since_ms` from broker events, which can arrive before or after detection."""
    changes = AccessChange.objects.filter(broker_id=broker_id, at_ms__gte=since_ms, author="", by_whom="", plan=None)
    recent = list(changes.order_by("-at_ms")[:_MAX_CHANGES])
    if not recent or not has_recorded_who_made_changes(broker_id):
        return
    causes = {change.pk: _list_events_that_may_explain_change(change) for change in recent}
    authors = AuthorLookup(broker_id, (subject for group in causes.values() for subject, _ in group))
    for change in recent:
        for subject, deleted in causes[change.pk]:
            if found := authors.find_authors(subject, change.since_ms, change.at_ms, deleted=deleted):
                AccessChange.objects.filter(pk=change.pk, by_whom="").update(author=describe_authors(found))
                break


def _list_events_that_may_explain_change(change: AccessChange) -> list[tuple[str, bool]]:
    """Return the object's hash and whether it was deleted, for each possible cause. The most direct comes first."""
    subject = hash_object_identity(change.kind, *(name for name in (change.vhost, change.user) if name))
    if change.after is not None:
        # Clearing one of several limits changes the record, but doesn't delete it.
        limits = change.kind in {RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS}
        return [(subject, False), (subject, True)] if limits else [(subject, False)]
    owners = ((RecordKind.USER, change.user), (RecordKind.VHOST, change.vhost))
    return [(subject, True), *((hash_object_identity(kind, name), True) for kind, name in owners if name)]
