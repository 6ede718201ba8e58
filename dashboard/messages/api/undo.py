"""API endpoints for the undo copies of a replay or a deletion."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.messages.jobs.erase.job_copies import list_follow_up_jobs
from brokers.messages.store.undo_copies import count_dropped_copies, summarize_undo_copies
from dashboard.accounts.api.auth import get_api_actor
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.core.api.schemas import Moment, format_timestamp
from dashboard.messages.actions import erase, put_back, replay_controls
from dashboard.messages.actions.replay_request import DEFAULTS
from dashboard.messages.api.message_schemas import Deleted, Previewed
from dashboard.messages.api.new_replay_schemas import Paced
from dashboard.messages.api.replay_schemas import ReplayItem, serialize_replay
from dashboard.messages.api.replays import describe_started_job, get_replay_or_404

router = Router(tags=["replays"])
_REPLAY = "/replays/{id:replay_id}"


class UndoStatus(Schema):
    """The undo copies that a job still has."""

    copies: int
    expires_at: Moment | None = Field(description="When the oldest copy expires. Null if no copy expires.")
    unanswered_copies: int = Field(
        description="The part of `copies` that is kept until a user answers whether the consumer retries."
    )
    dropped_copies: int = Field(description="Copies of acked messages that were dropped early to free up space.")
    follow_up_ids: list[int] = Field(description="The jobs that used its copies or resolved its messages in doubt.")


class PutBackQuery(Schema):
    """Options for putting back undo copies."""

    skip_returned: bool = Field(
        default=put_back.SKIPS_RETURNED, description="Leave the copies whose message has already come back."
    )


class Erasure(Confirmable):
    """The confirmation for erasing a job's copies."""


@router.get(f"{_REPLAY}/undo", operation_id="get_replay_undo", response=UndoStatus, summary="Count undo copies")
def get_replay_undo(request: HttpRequest, replay_id: int) -> UndoStatus:
    """Count a job's undo copies. To replay them, start a replay with `undo_of`."""
    job = get_replay_or_404(request, replay_id).job
    copies = summarize_undo_copies(job.pk)
    return UndoStatus(
        copies=copies.count,
        expires_at=format_timestamp(copies.expires_ms),
        unanswered_copies=copies.unanswered,
        dropped_copies=count_dropped_copies(job.pk),
        follow_up_ids=[other.pk for other in list_follow_up_jobs(job)],
    )


@router.post(
    f"{_REPLAY}/put-back",
    operation_id="put_back_undo_copies",
    response={201: ReplayItem},
    summary="Put back undo copies",
)
def put_back_undo_copies(
    request: HttpRequest, response: HttpResponse, replay_id: int, query: Query[PutBackQuery], body: Paced | None = None
) -> Status[ReplayItem]:
    """Start a job that returns a finished job's messages to their queue or the archive.

    Requires the permission to replay. Each copy is used once, so a repeated call gets a 409.
    """
    original = get_replay_or_404(request, replay_id).job
    max_backlog = body.max_backlog if body else DEFAULTS.max_backlog
    job = put_back.start_undo_put_back(
        get_api_actor(request), original, skips_returned=query.skip_returned, max_backlog=max_backlog
    )
    return Status(HTTPStatus.CREATED, describe_started_job(request, response, job))


@router.post(
    f"{_REPLAY}/erase", operation_id="erase_replay_copies", response=Deleted | Previewed, summary="Erase a job's copies"
)
def erase_replay_copies(request: HttpRequest, replay_id: int, body: Erasure) -> Deleted | Previewed:
    """Erase Warren's copies of the messages that a job and its follow-up jobs removed.

    Requires the permission to purge, and either `expected_messages` or `confirmation`.
    """
    actor = get_api_actor(request)
    job = get_replay_or_404(request, replay_id).job
    if body.dry_run:
        return Previewed(preview=PreviewOut.from_preview(actor, erase.preview_erasure(actor, job)))
    return Deleted(deleted=erase.erase_job_copies(actor, job, body.to_consent()))


@router.post(
    f"{_REPLAY}/disable-undo", operation_id="disable_replay_undo", response=ReplayItem, summary="Continue without undo"
)
def disable_replay_undo(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Stop keeping undo copies for a paused job. Its existing copies stay. Then call `resume`."""
    replay_controls.disable_undo(get_api_actor(request), get_replay_or_404(request, replay_id).job)
    return serialize_replay(get_replay_or_404(request, replay_id))
