"""API endpoints that start, control and inspect dead-letter replays."""

import json
from collections.abc import Iterator
from http import HTTPStatus
from itertools import islice
from typing import Any

from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase
from ninja import Query, Router, Status

from brokers.core.units.quantities import find_decimal_warning
from brokers.jobs.models import Job
from brokers.messages.ledger.ledger import MessageOutcome
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.streaming import build_download_response
from dashboard.charts.api.series_rows import encode_csv
from dashboard.common.confirmations.api import PreviewOut
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_error_response, build_openapi_media_types
from dashboard.core.api.schemas import Page, build_page
from dashboard.core.config.base_path import API_ROOT
from dashboard.core.csv_format import escape_spreadsheet_formula
from dashboard.messages.actions import replay_controls, replays
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_choices import answer_that_consumer_doesnt_retry
from dashboard.messages.actions.reveal import reveal_ledger
from dashboard.messages.api.cross_site import reject_cross_site_request
from dashboard.messages.api.message_schemas import ALLOW_POLICY_HINT, Previewed
from dashboard.messages.api.new_replay import describe_dry_run, parse_new_replay
from dashboard.messages.api.new_replay_schemas import DryRunAnswer, NewReplay
from dashboard.messages.api.replay_schemas import (
    Decision,
    DoesntRetry,
    DoubtAdvice,
    DoubtReport,
    LedgerLetter,
    LedgerQuery,
    ReplayItem,
    ReplaysQuery,
    StartedReplay,
    serialize_ledger_entry,
    serialize_replay,
)
from dashboard.messages.queries.collected import describe_omitted_by_replay
from dashboard.messages.queries.replays import ledger, visible_replays
from dashboard.messages.queries.replays.doubts import group_unconfirmed_messages
from dashboard.messages.queries.replays.visible_replays import Replay

router = Router(tags=["replays"])
_ROWS_A_PIECE = 2000
_COLUMNS = (
    *("line", "at", "settled_at", "outcome", "exchange", "routing_key", "message_id", "digest", "size", "replays"),
    "note",
)


@router.get("/replays", operation_id="list_replays", response=Page[ReplayItem], summary="List replays")
def list_replays(request: HttpRequest, query: Query[ReplaysQuery]) -> dict[str, Any]:
    """List replays from the vhosts that you can see, newest first."""
    person = get_api_rights(request)
    states = [query.state] if query.state else []
    ids = visible_replays.list_visible_replay_ids(person, states=states, broker_id=query.broker_id)
    items = [serialize_replay(replay) for replay in visible_replays.load_replays(person, ids[query.page_slice])]
    return build_page(request, query, items, len(ids))


@router.post(
    "/replays", operation_id="start_replay", response={201: StartedReplay, 200: DryRunAnswer}, summary="Start a replay"
)
def start_replay(
    request: HttpRequest, response: HttpResponse, body: NewReplay
) -> Status[StartedReplay] | Status[DryRunAnswer]:
    """Start replaying a queue's messages, or those that Warren has collected from it.

    By default, each message returns only to the queue in which it failed. You can name another target.

    Requires the permission to replay on the source and target vhosts. Set `dry_run` to get a preview (200) without
    sending anything.

    The response is 409 in these cases:

    - The queue already has a replay in progress. The response identifies that replay. Different replays from its
      archive can run at the same time.
    - `max_backlog` is null, and the target queue would drop messages to make room. To accept this, do a dry run that
      shows the warning, and send its token as `confirmation`.
    """
    actor = get_api_actor(request)
    rate_warning = find_decimal_warning(json.loads(request.body).get("rate"), "/s")
    warnings = [f"rate: {rate_warning}"] if rate_warning else []
    replay = parse_new_replay(actor.rights, body)
    if body.dry_run:
        answer = DryRunAnswer.model_validate(describe_dry_run(actor, replay))
        answer.warnings[:0] = warnings
        if answer.needs_policy:
            answer.why += f" {ALLOW_POLICY_HINT}"
        return Status(HTTPStatus.OK, answer)
    spec = replay.spec
    note = describe_omitted_by_replay(replay.broker.pk, spec)
    job = replays.start_audited_replay(authorize_replay(actor, replay, "start"), replay, body.to_consent())
    started = describe_started_job(request, response, job)
    return Status(HTTPStatus.CREATED, StartedReplay(**dict(started), warnings=warnings, collected_note=note))


@router.get("/replays/{id:replay_id}", operation_id="get_replay", response=ReplayItem, summary="Get a replay")
def get_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Return a replay with its state and counts. Replays run in the background."""
    return serialize_replay(get_replay_or_404(request, replay_id))


@router.get(
    "/replays/{id:replay_id}/letters",
    response=Page[LedgerLetter],
    operation_id="list_replay_letters",
    summary="List a replay's messages",
    openapi_extra={
        "responses": {
            200: build_openapi_media_types({"text/csv": "A header row, then one row per message."}),
            429: build_openapi_error_response(429),
        }
    },
)
def list_replay_messages(
    request: HttpRequest, replay_id: int, query: Query[LedgerQuery]
) -> HttpResponseBase | dict[str, Any]:
    """List the messages of a replay with their outcomes, in the order in which they were read.

    If you don't have access to the replay's target, the exchange, routing key and note of each message are empty. In
    CSV output, text that a spreadsheet would treat as a formula is prefixed with an apostrophe.
    """
    if query.reveal:
        reject_cross_site_request(request)
    scope = "download" if query.format == "csv" else f"page {query.page}, up to {query.page_size} entries"
    replay = reveal_ledger(get_api_actor(request), get_replay_or_404(request, replay_id), query.reveal, scope)
    outcomes = [ledger.BY_NAME[query.outcome]] if query.outcome else []
    if query.format == "csv":
        person = get_api_rights(request)
        pieces = _generate_replay_messages_csv(replay, outcomes)
        return build_download_response(request, person, pieces, "text/csv", f"replay-{replay.job.pk}.csv")
    total = ledger.count_ledger_entries(replay.job.pk, outcomes)
    entries = ledger.read_ledger_messages(replay, outcomes, start=query.page_slice.start, count=query.page_size)
    return build_page(request, query, [serialize_ledger_entry(entry) for entry in entries], total)


@router.get(
    "/replays/{id:replay_id}/doubts",
    operation_id="get_replay_doubts",
    response=DoubtReport,
    summary="Get advice on messages in doubt",
)
def get_replay_doubts(request: HttpRequest, replay_id: int) -> DoubtReport:
    """List a replay's messages whose delivery was not confirmed, grouped by cause.

    Each group has a recommendation on whether to send the messages again.
    """
    groups = [
        DoubtAdvice(
            cause=group.cause,
            search=group.search,
            explanation=f"{group.cause_description} {group.delivery_check_description}",
            again=group.decision == "again",
            reason=group.reason,
            lines=[f"{batch}-{place}" for batch, place in group.lines],
        )
        for group in group_unconfirmed_messages(get_replay_or_404(request, replay_id))
    ]
    return DoubtReport(groups=groups)


@router.post(
    "/replays/{id:replay_id}/pause", operation_id="pause_replay", response=ReplayItem, summary="Pause a replay"
)
def pause_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Pause a replay once the messages in flight are finished.

    The remaining messages stay in the queue until you resume the replay.
    """
    return _change_replay_state(request, replay_id, "pause")


@router.post(
    "/replays/{id:replay_id}/resume", operation_id="resume_replay", response=ReplayItem, summary="Resume a replay"
)
def resume_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Resume a replay that is paused or is waiting after its test batch.

    Requires the same permissions as starting it.
    """
    return _change_replay_state(request, replay_id, "resume")


@router.post(
    "/replays/{id:replay_id}/cancel", operation_id="cancel_replay", response=ReplayItem, summary="Cancel a replay"
)
def cancel_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Cancel a replay once the messages in flight are finished. Unsent messages stay in the queue."""
    return _change_replay_state(request, replay_id, "cancel")


@router.post(
    "/replays/{id:replay_id}/settle",
    operation_id="settle_replay",
    response={201: ReplayItem, 200: Previewed},
    summary="Resolve messages in doubt",
)
def resolve_unconfirmed_messages(
    request: HttpRequest, response: HttpResponse, replay_id: int, body: Decision
) -> Status[ReplayItem] | Status[Previewed]:
    """Resend a replay's unconfirmed messages, or mark them as delivered.

    Either choice starts a new replay that handles these messages. The response describes the new replay.
    """
    replay = get_replay_or_404(request, replay_id)
    lines = None if body.lines is None else [ledger.parse_ledger_entry_id(line) for line in body.lines]
    if body.again and (body.dry_run or body.confirmation or body.expected_messages is not None):
        detail = "Sending again deletes nothing. Omit `dry_run`, `confirmation` and `expected_messages`."
        raise ProblemError(422, errors={"again": detail})
    if body.dry_run:
        preview = replay_controls.preview_deleting_unconfirmed_messages(get_api_actor(request), replay.job, lines)
        return Status(HTTPStatus.OK, Previewed(preview=PreviewOut.from_preview(get_api_actor(request), preview)))
    job = replay_controls.resolve_unconfirmed_messages(
        get_api_actor(request), replay.job, lines, again=body.again, consent=body.to_consent()
    )
    return Status(HTTPStatus.CREATED, describe_started_job(request, response, job))


@router.post(
    "/replays/{id:replay_id}/doesnt-retry",
    operation_id="answer_replay_retries",
    response=ReplayItem,
    summary="Answer that a consumer doesn't retry",
)
def answer_replay_retries(request: HttpRequest, replay_id: int, body: DoesntRetry) -> ReplayItem:
    """Save that a target queue's consumer doesn't retry through the exchange that it received, or may write there.

    Later jobs then send to that queue, and the undo copies that were waiting for the answer expire in 7 days. Requires
    the same permissions as starting the job.
    """
    replay = get_replay_or_404(request, replay_id)
    answer_that_consumer_doesnt_retry(get_api_actor(request), replay, body.queue)
    return serialize_replay(replay)


def _change_replay_state(request: HttpRequest, replay_id: int, verb: replay_controls.Verb) -> ReplayItem:
    replay = get_replay_or_404(request, replay_id)
    replay_controls.pause_resume_or_cancel_replay(get_api_actor(request), replay.job, verb)
    return serialize_replay(get_replay_or_404(request, replay_id))


def describe_started_job(request: HttpRequest, response: HttpResponse, job: Job) -> ReplayItem:
    response.headers["Location"] = f"{API_ROOT}/replays/{job.pk}"
    return serialize_replay(get_replay_or_404(request, job.pk))


def get_replay_or_404(request: HttpRequest, replay_id: int) -> Replay:
    return visible_replays.get_replay_or_404(get_api_rights(request), replay_id)


def _generate_replay_messages_csv(replay: Replay, outcomes: list[MessageOutcome]) -> Iterator[bytes]:
    yield encode_csv([_COLUMNS])
    messages = map(serialize_ledger_entry, ledger.read_ledger_messages(replay, outcomes))
    while some := list(islice(messages, _ROWS_A_PIECE)):
        yield encode_csv([_escape_csv_cell(getattr(entry, name)) for name in _COLUMNS] for entry in some)


def _escape_csv_cell(value: object) -> object:
    return escape_spreadsheet_formula(value) if isinstance(value, str) else value
