"""`/annotations`: notes in time on charts, such as deploys and incidents."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Literal

from django.db.models import Q
from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers import leases
from dashboard.acting import annotations as acting
from dashboard.annotations.document import NoteDocument, problems
from dashboard.annotations.models import LONGEST, Annotation
from dashboard.annotations.visible_notes import ids_seen, note_or_404
from dashboard.api import moments
from dashboard.api.auth import actor, rights
from dashboard.api.moments import FORMATS
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Id, Moment, Page, PageQuery, SentId, StrictSchema, Text, moment, paged, refuse_unknown

router = Router(tags=["annotations"])
Kind = Literal["deploy", "incident", "note"]


class Note(Schema):
    """A note in time. Without `end` it is about a moment."""

    id: int
    kind: str = Field(json_schema_extra={"enum": list(Annotation.Kind.values)})
    text: str
    at: Moment
    end: Moment | None
    broker_id: int | None = Field(description="Null: on all brokers.")
    vhost: str | None = Field(description="Null: on the whole broker.")
    who: str = Field(description="Who wrote it.")


class NewNote(StrictSchema):
    """A note to write."""

    text: Text = Field(max_length=4 * LONGEST, description=f"One line, at most {LONGEST} characters.")
    kind: Kind = "note"
    at: str = Field("", max_length=40, description=f"{FORMATS}; now where it is not given.")
    end: str | None = Field(None, max_length=40, description=f"{FORMATS}, where it is about a span of time.")
    broker_id: SentId | None = Field(None, description="Null: on all brokers.")
    vhost: Text | None = Field(None, max_length=255, description="Null: on the whole broker.")


class NotesQuery(PageQuery):
    """Which notes."""

    from_: str = Field("", alias="from", description=f"Only what ended no earlier. {FORMATS}.")
    to: str = Field("", description=f"Only what began no later. {FORMATS}.")
    kind: Kind | None = None
    broker_id: Id | None = Field(None, description="Those of one broker, and of all brokers.")


@router.get("/annotations", response=Page[Note], summary="List notes")
def list_annotations(request: HttpRequest, query: Query[NotesQuery]) -> dict[str, Any]:
    """The notes that you may see, newest first: those on all brokers, on brokers and on vhosts that you see."""
    refuse_unknown(request, NotesQuery)
    matching = Annotation.objects.all()
    start_ms, end_ms = moments.of_field("from", query.from_), moments.of_field("to", query.to)
    if start_ms is not None and end_ms is not None and start_ms > end_ms:
        raise ProblemError(422, errors={"from": "The span is empty: `from` must not lie after `to`."})
    if start_ms is not None:
        matching = matching.filter(Q(at_ms__gte=start_ms) | Q(end_ms__gte=start_ms))
    if end_ms is not None:
        matching = matching.filter(at_ms__lte=end_ms)
    if query.kind is not None:
        matching = matching.filter(kind=query.kind)
    if query.broker_id is not None:
        matching = matching.filter(Q(broker=None) | Q(broker=query.broker_id))
    ids = ids_seen(rights(request), matching)
    page_ids = ids[query.span]
    notes = Annotation.objects.in_bulk(page_ids)
    return paged(request, query, [_note(notes[pk]) for pk in page_ids if pk in notes], len(ids))


@router.post("/annotations", response={201: Note}, summary="Write a note")
def add_annotation(request: HttpRequest, response: HttpResponse, body: NewNote) -> Status[Note]:
    """Write a note on all brokers, on one broker or on one vhost of it. Takes an operator of that scope.

    Everybody who sees the broker (or the vhost) sees it, and reads its text.
    """
    refuse_unknown(request)
    now_ms = leases.now_ms()
    at_ms = moments.of_field("at", body.at)
    entered = NoteDocument(
        kind=body.kind,
        text=body.text,
        at_ms=now_ms if at_ms is None else at_ms,
        end_ms=moments.of_field("end", body.end or ""),
        broker_id=body.broker_id,
        vhost=body.vhost,
    )
    wrong = problems(entered, now_ms)
    if wrong:
        raise ProblemError(422, errors=wrong)
    note = acting.add(actor(request), entered)
    response.headers["Location"] = f"/api/v1/annotations/{note.pk}"
    return Status(HTTPStatus.CREATED, _note(note))


@router.get("/annotations/{id:annotation_id}", response=Note, summary="Get a note")
def get_annotation(request: HttpRequest, annotation_id: int) -> Note:
    """One note."""
    refuse_unknown(request)
    return _note(note_or_404(rights(request), annotation_id))


@router.delete("/annotations/{id:annotation_id}", response={204: None}, summary="Remove a note")
def remove_annotation(request: HttpRequest, annotation_id: int) -> Status[None]:
    """Remove a note. Takes an operator of its scope."""
    refuse_unknown(request)
    acting.remove(actor(request), note_or_404(rights(request), annotation_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _note(note: Annotation) -> Note:
    return Note(
        id=note.pk,
        kind=note.kind,
        text=note.text,
        at=moment(note.at_ms) or "",
        end=moment(note.end_ms),
        broker_id=note.broker_id,
        vhost=note.vhost,
        who=note.who,
    )
