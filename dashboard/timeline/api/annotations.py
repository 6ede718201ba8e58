"""API endpoints for chart annotations, such as deploys and incidents."""

from http import HTTPStatus
from typing import Any, Literal

from django.db.models import Q
from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.core import clock
from brokers.timeline.annotations.models import LONGEST, Annotation
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.broker_names import BrokerId, SentBrokerId
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.core.api.timestamps import FORMATS, SentTime
from dashboard.core.config.base_path import API_ROOT
from dashboard.timeline import actions as acting
from dashboard.timeline.annotations.document import NoteDocument, validate_note
from dashboard.timeline.annotations.visible_notes import get_note_or_404, list_visible_note_ids

router = Router(tags=["annotations"])
Kind = Literal["deploy", "rollback", "incident", "note"]


class Note(Schema):
    """A chart annotation. It marks a time range, or a single point in time if `end` is null."""

    id: int
    kind: str = Field(json_schema_extra={"enum": list(Annotation.Kind.values)})
    text: str
    at: Moment
    end: Moment | None
    broker_id: int | None = Field(description="Null for all brokers.")
    vhost: str | None = Field(description="Null for the whole broker.")
    queues: str = Field(description="A pattern for the queues that the annotation is about. Empty for all queues.")
    who: str = Field(description="The author.")


class NewNote(StrictSchema):
    """An annotation to create."""

    text: Text = Field(max_length=4 * LONGEST, description=f"One line, at most {LONGEST} characters.")
    kind: Kind = "note"
    at: SentTime = Field("", max_length=40, description=f"{FORMATS}. Defaults to now.")
    end: SentTime | None = Field(None, max_length=40, description=f"{FORMATS}. Set it to annotate a time range.")
    broker_id: SentBrokerId | None = Field(None, description="Null for all brokers.")
    vhost: Text | None = Field(None, max_length=255, description="Null for the whole broker.")
    queues: Text = Field("", max_length=255, description="A queue name or a pattern, such as `payments.*`.")


class NotesQuery(PageQuery):
    """Filters for annotations."""

    from_: str = Field("", alias="from", description=f"Only annotations that end at or after this time. {FORMATS}.")
    to: str = Field("", description=f"Only annotations that start at or before this time. {FORMATS}.")
    kind: Kind | None = None
    broker_id: BrokerId | None = Field(None, description="Only annotations for this broker or for all brokers.")


@router.get("/annotations", operation_id="list_annotations", response=Page[Note], summary="List annotations")
def list_annotations(request: HttpRequest, query: Query[NotesQuery]) -> dict[str, Any]:
    """List the annotations that you can see, newest first.

    These are the global annotations, plus those of the brokers and vhosts that you have access to.
    """
    matching = Annotation.objects.all()
    start_ms = timestamps.parse_timestamp_field("from", query.from_)
    end_ms = timestamps.parse_timestamp_field("to", query.to)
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
    ids = list_visible_note_ids(get_api_rights(request), matching)
    page_ids = ids[query.page_slice]
    notes = Annotation.objects.in_bulk(page_ids)
    return build_page(request, query, [_serialize_note(notes[pk]) for pk in page_ids if pk in notes], len(ids))


@router.post("/annotations", operation_id="add_annotation", response={201: Note}, summary="Add an annotation")
def add_annotation(request: HttpRequest, response: HttpResponse, body: NewNote) -> Status[Note]:
    """Add an annotation for all brokers, one broker or one vhost. Requires the operator role in that scope.

    Everyone who can see the broker or vhost can read the annotation.
    """
    now_ms = clock.now_ms()
    at_ms = timestamps.parse_timestamp_field("at", body.at)
    entered = NoteDocument(
        kind=body.kind,
        text=body.text,
        at_ms=now_ms if at_ms is None else at_ms,
        end_ms=timestamps.parse_timestamp_field("end", body.end or ""),
        broker_id=body.broker_id,
        vhost=body.vhost,
        queues=body.queues,
    )
    wrong = validate_note(entered, now_ms)
    if wrong:
        raise ProblemError(422, errors=wrong)
    note = acting.add_note(get_api_actor(request), entered)
    response.headers["Location"] = f"{API_ROOT}/annotations/{note.pk}"
    return Status(HTTPStatus.CREATED, _serialize_note(note))


@router.get(
    "/annotations/{id:annotation_id}", operation_id="get_annotation", response=Note, summary="Get an annotation"
)
def get_annotation(request: HttpRequest, annotation_id: int) -> Note:
    """Return an annotation."""
    return _serialize_note(get_note_or_404(get_api_rights(request), annotation_id))


@router.delete(
    "/annotations/{id:annotation_id}",
    operation_id="remove_annotation",
    response={204: None},
    summary="Delete an annotation",
)
def remove_annotation(request: HttpRequest, annotation_id: int) -> Status[None]:
    """Delete an annotation. Requires the operator role in its scope."""
    acting.remove_note(get_api_actor(request), get_note_or_404(get_api_rights(request), annotation_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _serialize_note(note: Annotation) -> Note:
    return Note(
        id=note.pk,
        kind=note.kind,
        text=note.text,
        at=format_timestamp(note.at_ms) or "",
        end=format_timestamp(note.end_ms),
        broker_id=note.broker_id,
        vhost=note.vhost,
        queues=note.queues,
        who=note.who,
    )
