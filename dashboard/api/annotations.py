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
    """An annotation. Without `end`, it marks a point in time."""

    id: int
    kind: str = Field(json_schema_extra={"enum": list(Annotation.Kind.values)})
    text: str
    at: Moment
    end: Moment | None
    broker_id: int | None = Field(description="Null for all brokers.")
    vhost: str | None = Field(description="Null for the whole broker.")
    who: str = Field(description="The author.")


class NewNote(StrictSchema):
    """An annotation to create."""

    text: Text = Field(max_length=4 * LONGEST, description=f"One line, at most {LONGEST} characters.")
    kind: Kind = "note"
    at: str = Field("", max_length=40, description=f"{FORMATS}. Defaults to now.")
    end: str | None = Field(None, max_length=40, description=f"{FORMATS}. Set it to annotate a time range.")
    broker_id: SentId | None = Field(None, description="Null for all brokers.")
    vhost: Text | None = Field(None, max_length=255, description="Null for the whole broker.")


class NotesQuery(PageQuery):
    """Filters for annotations."""

    from_: str = Field("", alias="from", description=f"Only annotations that end at or after this time. {FORMATS}.")
    to: str = Field("", description=f"Only annotations that start at or before this time. {FORMATS}.")
    kind: Kind | None = None
    broker_id: Id | None = Field(None, description="Only annotations for this broker or for all brokers.")


@router.get("/annotations", response=Page[Note], summary="List annotations")
def list_annotations(request: HttpRequest, query: Query[NotesQuery]) -> dict[str, Any]:
    """List global annotations and annotations for the brokers and vhosts that you can see, newest first."""
    refuse_unknown(request, NotesQuery)
    matching = Annotation.objects.all()
    start_ms, end_ms = moments.of_field("from", query.from_), moments.of_field("to", query.to)
    if start_ms is not None and end_ms is not None and start_ms > end_ms:
        raise ProblemError(422, errors={"from": "`from` must not be later than `to`."})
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


@router.post("/annotations", response={201: Note}, summary="Add an annotation")
def add_annotation(request: HttpRequest, response: HttpResponse, body: NewNote) -> Status[Note]:
    """Add an annotation for all brokers, one broker or one vhost. Requires the operator role in that scope.

    Everyone who can see the broker or vhost can read the annotation.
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


@router.get("/annotations/{id:annotation_id}", response=Note, summary="Get an annotation")
def get_annotation(request: HttpRequest, annotation_id: int) -> Note:
    """Return an annotation."""
    refuse_unknown(request)
    return _note(note_or_404(rights(request), annotation_id))


@router.delete("/annotations/{id:annotation_id}", response={204: None}, summary="Delete an annotation")
def remove_annotation(request: HttpRequest, annotation_id: int) -> Status[None]:
    """Delete an annotation. Requires the operator role in its scope."""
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
