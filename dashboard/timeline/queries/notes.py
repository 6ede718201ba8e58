"""Turns annotations, such as deploys, rollbacks and incidents, into timeline events."""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import islice
from typing import Final

from django.db.models import Q
from django.urls import reverse

from dashboard.timeline.annotations.models import Annotation
from dashboard.timeline.annotations.visible_notes import can_change_notes
from dashboard.timeline.queries.event import Category, Event, Position
from dashboard.timeline.queries.selection import EventSelection

_ICONS: Final = {"deploy": "deploy", "rollback": "rollback", "incident": "alert", "note": "book"}


def read_notes(selection: EventSelection) -> Iterator[Event]:
    """Yield a timeline event for each annotation that is global or applies to the selected brokers and vhosts."""
    rights = selection.rights
    if Category.NOTES not in selection.categories or not selection.places:
        return
    whole = [broker_id for broker_id in selection.brokers if rights.can_see_whole_broker(broker_id)]
    rows = Annotation.objects.filter(
        Q(broker=None) | Q(broker_id__in=whole, vhost=None) | selection.build_scope_filter(),
        selection.build_period_filter("at_ms")
        | selection.build_period_filter("at_ms", "end_ms") & Q(end_ms__isnull=False)
        if selection.since_ms is not None and not selection.oldest_first
        else selection.build_period_filter("at_ms"),
        selection.build_search_filter("text", "who", "kind", "queues"),
    )
    notes = (
        note
        for note in rows.order_by(*selection.get_ordering("at_ms")).iterator(200)
        if _is_note_relevant(note, selection)
    )
    for note in islice(notes, selection.limit):
        label = Annotation.Kind(note.kind).label
        may_remove = can_change_notes(rights, note.broker_id, note.vhost)
        yield Event(
            position=Position(note.at_ms, "note", note.pk),
            category=Category.NOTES,
            action=f"note.{note.kind}",
            title=note.text if note.kind == Annotation.Kind.NOTE else f"{label}: {note.text}",
            label=label,
            summary=note.text,
            icon=_ICONS[note.kind],
            detail=f"Queues {note.queues}" if note.queues else "",
            who=note.who,
            end_ms=note.end_ms,
            broker_id=note.broker_id,
            broker=selection.brokers[note.broker_id] if note.broker_id else "",
            vhost=note.vhost or "",
            remove_url=reverse("pages:charts_note_remove", args=[note.pk]) if may_remove else "",
        )


def _is_note_relevant(note: Annotation, selection: EventSelection) -> bool:
    """Return whether an annotation is relevant to the selected queues.

    An annotation without a queue name pattern is always relevant.
    """
    return not note.queues or any(
        not place.objects or any(fnmatchcase(name, note.queues) for name in place.list_object_names("queue"))
        for place in selection.places
        if note.broker_id in {None, place.broker_id} and (note.vhost is None or place.vhost in {"", note.vhost})
    )
