"""Attributes timeline changes to RabbitMQ users, using data from the event listener."""

from collections import defaultdict
from typing import Final

from brokers.access.usage.authors import (
    AuthorLookup,
    describe_authors,
    has_recorded_who_made_changes,
    hash_object_identity,
)
from brokers.timeline.models import AffectedObject, ObservedChange
from brokers.timeline.state import POLICY_KINDS

_MAX_CHANGES: Final = 500


def record_change_authors(broker_id: int, since_ms: int) -> None:
    """Record which RabbitMQ user made each change that was detected since `since_ms`.

    The username comes from a broker event, which can arrive before or after polling detects the change. A change whose
    event hasn't arrived yet is left for a later call.
    """
    changes = ObservedChange.objects.filter(broker_id=broker_id, at_ms__gte=since_ms, author="")
    recent = list(changes.exclude(action__startswith="consumers.").order_by("-at_ms")[:_MAX_CHANGES])
    if not recent or not has_recorded_who_made_changes(broker_id):
        return
    objects: dict[int, list[tuple[str, str]]] = defaultdict(list)
    affected = AffectedObject.objects.filter(change__in=recent).order_by("pk")
    for change_id, kind, name in affected.values_list("change_id", "kind", "name"):
        objects[change_id].append((kind, name))
    subjects = {change.pk: _hash_names_of_changed_objects(change, objects[change.pk]) for change in recent}
    authors = AuthorLookup(broker_id, (subject for group in subjects.values() for subject in group))
    for change in recent:
        deleted = change.action.endswith(".delete")
        found = [
            authors.find_authors(one, change.since_ms, change.at_ms, deleted=deleted) for one in subjects[change.pk]
        ]
        if author := describe_authors(set().union(*found)):
            ObservedChange.objects.filter(pk=change.pk).update(author=author)


def _hash_names_of_changed_objects(change: ObservedChange, objects: list[tuple[str, str]]) -> list[str]:
    changed = change.action.partition(".")[0]
    if changed == "vhost":
        return [hash_object_identity("vhost", change.vhost)]
    if changed == "binding":
        # A summary of many bindings lists their ends, but not which belong together.
        sources = [name for kind, name in objects if kind == "exchange"][:20]
        return [
            hash_object_identity("binding", change.vhost, source, name)
            for source in sources
            for _, name in objects[:200]
        ]
    event_kind = "policy" if changed in POLICY_KINDS else changed
    return [hash_object_identity(event_kind, change.vhost, name) for kind, name in objects if kind == changed]
