"""Turns annotations, such as deploys, rollbacks and incidents, into timeline events."""

from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import chain, islice
from typing import Final

from django.db.models import Q
from django.urls import reverse

from brokers.core.large_tables import iter_in_pages
from brokers.timeline.annotations.models import Annotation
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
    visible = (selection.match_brokers(*whole) & Q(vhost=None)) | selection.build_scope_filter()
    # With an OR, the database couldn't read a broker's notes in time order.
    places = (Q(broker=None), selection.match_brokers(*selection.brokers) & visible)
    for note in (note for place in places for note in _list_notes(selection, place)):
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


def _list_notes(selection: EventSelection, place: Q) -> list[Annotation]:
    rows = Annotation.objects.filter(place, selection.build_search_filter("text", "who", "kind", "queues"))
    begun = rows.filter(selection.build_period_filter("at_ms")).order_by(*selection.get_ordering("at_ms"))
    notes = iter_in_pages(begun, selection.limit)
    if selection.since_ms is not None and not selection.oldest_first:
        lasting = Annotation.objects.filter(end_ms__gte=selection.since_ms).order_by().values_list("pk", "at_ms")
        earlier = [pk for pk, at_ms in lasting if at_ms < selection.since_ms]
        notes = chain(notes, rows.filter(selection.build_period_filter("at_ms", "end_ms"), pk__in=earlier))
    return list(islice((note for note in notes if _is_note_relevant(note, selection)), selection.limit))


def _is_note_relevant(note: Annotation, selection: EventSelection) -> bool:
    """Return whether a note is about the selected queues. A note without a queue pattern always is."""
    return not note.queues or any(
        not place.objects or any(fnmatchcase(name, note.queues) for name in place.list_object_names("queue"))
        for place in selection.places
        if note.broker_id in {None, place.broker_id} and (note.vhost is None or place.vhost in {"", note.vhost})
    )
