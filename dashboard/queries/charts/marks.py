"""Notes in time as a page's charts show them."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from dataclasses import dataclass

from brokers.collect.frame.events import EventKind
from brokers.collect.models import BrokerEvent
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.annotations.mark_selection import nearest
from dashboard.annotations.models import Annotation
from dashboard.annotations.visible_notes import Place, may_change, of_places
from dashboard.formats import visible

# So many of a page's notes, and so many restarts.
MOST = 300


@dataclass(frozen=True, slots=True)
class Mark:
    """One note: times in Unix ms, `says` all of it in a sentence, `may_remove` whether the person may remove it."""

    id: int
    at_ms: int
    end_ms: int | None
    kind: str
    word: str
    text: str
    when: str
    scope: str
    who: str
    may_remove: bool
    # It has begun and not ended yet.
    lasts: bool = False

    @property
    def says(self) -> str:
        """The whole note, for hover and focus."""
        by = f", by {self.who}" if self.who else ""
        return f"{self.word}, {self.when}: {self.text}\n{self.scope}{by}"

    @property
    def drawn(self) -> dict[str, object]:
        """What static/js/chart_marks.js needs."""
        about = {"at": self.at_ms, "end": self.end_ms, "kind": self.kind, "text": self.text, "says": self.says}
        return {**about, "lasts": self.lasts}


def marks(
    rights: Rights, places: Iterable[Place], zone: dt.tzinfo, now_ms: int, end_ms: int | None = None
) -> tuple[Mark, ...]:
    """Return the notes on some vhosts and brokers that a person sees, and the restarts of nodes, newest first.

    `end_ms` is the end of a window that lies in the past: of very many, those around it are returned.
    """
    places = list(places)
    notes = [_mark(rights, note, zone, now_ms) for note in of_places(rights, places, MOST, end_ms)]
    restarts = _restarts(rights, {broker_id for broker_id, _ in places}, zone, now_ms, end_ms)
    return tuple(sorted([*notes, *restarts], key=lambda mark: -mark.at_ms))


def _restarts(
    rights: Rights, broker_ids: Iterable[int], zone: dt.tzinfo, now_ms: int, end_ms: int | None
) -> list[Mark]:
    """Return when nodes restarted: figures break off and begin anew there. Not everybody may know a node's name."""
    visible_ids = [broker_id for broker_id in broker_ids if rights.sees_broker(broker_id)]
    if not visible_ids:
        return []
    rows = BrokerEvent.objects.filter(broker_id__in=visible_ids, kind=EventKind.NODE_RESTARTED.value)
    restarts = rows.values_list("at_ms", "sentence", "broker_id", "broker__name")
    return [
        Mark(
            id=0,
            at_ms=at_ms,
            end_ms=None,
            kind=Annotation.Kind.NOTE,
            word="Restart",
            text=sentence if rights.sees_whole(broker_id) else "A node restarted.",
            when=formats.clock(at_ms, zone, now_ms),
            scope=broker,
            who="",
            may_remove=False,
        )
        for at_ms, sentence, broker_id, broker in nearest(restarts, "at_ms", end_ms, MOST)
    ]


def _mark(rights: Rights, note: Annotation, zone: dt.tzinfo, now_ms: int) -> Mark:
    when = formats.clock(note.at_ms, zone, now_ms)
    if note.end_ms is not None:
        when = f"{when} to {formats.clock(note.end_ms, zone, now_ms)}"
    return Mark(
        id=note.pk,
        at_ms=note.at_ms,
        end_ms=note.end_ms,
        kind=note.kind,
        word=Annotation.Kind(note.kind).label,
        text=note.text,
        when=when,
        scope=scope_of(note),
        who=note.who,
        may_remove=may_change(rights, note.broker_id, note.vhost),
    )


def scope_of(note: Annotation) -> str:
    """Say what a note is about: `all brokers`, `shop`, `shop / orders`."""
    if note.broker is None:
        return "all brokers"
    return note.broker.name if note.vhost is None else f"{note.broker.name} / {visible(note.vhost)}"
