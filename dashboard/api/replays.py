"""`/replays`: putting dead letters back to work."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import asdict
from http import HTTPStatus
from itertools import islice
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from django.http.response import HttpResponseBase
from ninja import Query, Router, Status

from brokers.jobs.services import JobError
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.spec import ChosenLetters
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import Rights
from dashboard.acting import replays as acting
from dashboard.acting.replay_confirmation import preview_replay
from dashboard.acting.replay_request import ReplayRequest, UnusableNameError
from dashboard.api import moments
from dashboard.api.auth import actor, rights
from dashboard.api.confirmation import PreviewOut
from dashboard.api.message_shapes import Previewed
from dashboard.api.openapi import content, problem_answer
from dashboard.api.problems import ProblemError
from dashboard.api.replay_shapes import (
    Decision,
    DryRunAnswer,
    Filters,
    LedgerLetter,
    LedgerQuery,
    NewReplay,
    ReplayItem,
    ReplaysQuery,
    item,
    letter,
)
from dashboard.api.series_rows import BrokenOffError, csv_bytes, harmless
from dashboard.api.shapes import Page, paged, refuse_unknown
from dashboard.api.streaming import going_on, stream
from dashboard.confirmations.contract import issue_token
from dashboard.queries.replays import ledger, visible_replays

router = Router(tags=["replays"])
_ROWS_A_PIECE = 2000
_COLUMNS = (
    *("line", "at", "settled_at", "outcome", "exchange", "routing_key", "message_id", "digest", "size", "replays"),
    "note",
)


@router.get("/replays", response=Page[ReplayItem], summary="List replays")
def list_replays(request: HttpRequest, query: Query[ReplaysQuery]) -> dict[str, Any]:
    """List replays from the vhosts that you can see, newest first."""
    refuse_unknown(request, ReplaysQuery)
    person = rights(request)
    ids = visible_replays.ids_seen(person, states=[query.state] if query.state else (), broker_id=query.broker_id)
    items = [item(replay) for replay in visible_replays.replays(person, ids[query.span])]
    return paged(request, query, items, len(ids))


@router.post("/replays", response={201: ReplayItem, 200: DryRunAnswer}, summary="Start a replay")
def start_replay(
    request: HttpRequest, response: HttpResponse, body: NewReplay
) -> Status[ReplayItem] | Status[DryRunAnswer]:
    """Replay the messages that are now in a queue to their origin, to a queue or to an exchange.

    Without a target, each message is published to its original exchange, so every matching queue receives it again.
    `to_own_queue` sends each message only to the queue that dead-lettered it, which is the default in the UI.

    Requires the permission to replay on the source and target vhosts. A queue can have only one replay at a time; the
    409 response identifies the other replay. `dry_run` sends nothing and returns a preview (200). If the target queue
    would drop messages to make room, the response is 409 unless `confirmation` is from a dry run that showed this
    warning.
    """
    refuse_unknown(request)
    person = rights(request)
    broker = broker_or_404(person, body.broker_id)
    check_vhost(person, broker, body.vhost)
    spec = _replay_request(person, body).of(broker)
    problem = spec.problem()
    if problem:
        raise ProblemError(422, problem)
    try:
        if body.dry_run:
            dry_run = acting.try_out(actor(request), broker, spec)
            token = issue_token(actor(request), preview_replay(broker, spec, dry_run))
            return Status(HTTPStatus.OK, DryRunAnswer.model_validate({**asdict(dry_run), "confirmation": token}))
        job = acting.replay(actor(request), broker, spec, consent=body.consent())
    except UnusableNameError as error:
        field = "to_broker_id" if error.field == "to_broker" else error.field
        raise ProblemError(422, errors={field: str(error)}) from error
    except JobError as error:
        raise ProblemError(409, error.sentence) from error
    response.headers["Location"] = f"/api/v1/replays/{job.pk}"
    return Status(HTTPStatus.CREATED, item(_replay_or_404(request, job.pk)))


@router.get("/replays/{id:replay_id}", response=ReplayItem, summary="Get a replay")
def get_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Return a replay with its state and counts. Replays run in the background."""
    refuse_unknown(request)
    return item(_replay_or_404(request, replay_id))


@router.get(
    "/replays/{id:replay_id}/letters",
    response=Page[LedgerLetter],
    operation_id="list_replay_letters",
    summary="List a replay's messages",
    openapi_extra={
        "responses": {
            200: content({"text/csv": "A header row, then one row per message."}),
            429: problem_answer(429),
        }
    },
)
def list_letters(request: HttpRequest, replay_id: int, query: Query[LedgerQuery]) -> HttpResponseBase | dict[str, Any]:
    """List every message in the replay with its outcome, in the order read.

    Names and notes are empty if you don't have access to the target. In CSV, text that a spreadsheet would treat as a
    formula is prefixed with an apostrophe.
    """
    refuse_unknown(request, LedgerQuery)
    replay = _replay_or_404(request, replay_id)
    outcomes = [ledger.BY_NAME[query.outcome]] if query.outcome else []
    if query.format == "csv":
        person = rights(request)
        pieces = _table(replay, outcomes, going_on(request, person))
        return stream(request, person, pieces, "text/csv", f"replay-{replay.job.pk}.csv")
    total = ledger.total(replay.job.pk, outcomes)
    entries = ledger.letters(replay, outcomes, start=query.span.start, count=query.page_size)
    return paged(request, query, [letter(entry) for entry in entries], total)


@router.post("/replays/{id:replay_id}/pause", response=ReplayItem, summary="Pause a replay")
def pause_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Pause after the messages in flight. The remaining messages stay in the queue until you resume."""
    return _steer(request, replay_id, "pause")


@router.post("/replays/{id:replay_id}/resume", response=ReplayItem, summary="Resume a replay")
def resume_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Resume a paused replay, or continue after a test batch. Also requires the permission to replay on the target."""
    return _steer(request, replay_id, "resume")


@router.post("/replays/{id:replay_id}/cancel", response=ReplayItem, summary="Cancel a replay")
def cancel_replay(request: HttpRequest, replay_id: int) -> ReplayItem:
    """Cancel after the messages in flight. Unsent messages stay in the queue."""
    return _steer(request, replay_id, "cancel")


@router.post(
    "/replays/{id:replay_id}/settle", response={201: ReplayItem, 200: Previewed}, summary="Resolve messages in doubt"
)
def settle_replay(
    request: HttpRequest, response: HttpResponse, replay_id: int, body: Decision
) -> Status[ReplayItem] | Status[Previewed]:
    """Send messages in doubt again, or mark them as delivered. Returns the new replay that does the work."""
    refuse_unknown(request)
    replay = _replay_or_404(request, replay_id)
    lines = None if body.lines is None else [ledger.place_of(line) for line in body.lines]
    if body.again and (body.dry_run or body.confirmation or body.expected_messages is not None):
        sentence = "Sending again deletes nothing. Omit `dry_run`, `confirmation` and `expected_messages`."
        raise ProblemError(422, errors={"again": sentence})
    if body.dry_run:
        preview = acting.preview_settle(actor(request), replay.job, lines)
        return Status(HTTPStatus.OK, Previewed(preview=PreviewOut.of(actor(request), preview)))
    try:
        job = acting.settle(actor(request), replay.job, lines, again=body.again, consent=body.consent())
    except JobError as error:
        raise ProblemError(409, error.sentence) from error
    response.headers["Location"] = f"/api/v1/replays/{job.pk}"
    return Status(HTTPStatus.CREATED, item(_replay_or_404(request, job.pk)))


def _steer(request: HttpRequest, replay_id: int, verb: acting.Verb) -> ReplayItem:
    refuse_unknown(request)
    replay = _replay_or_404(request, replay_id)
    try:
        acting.steer(actor(request), replay.job, verb)
    except JobError as error:
        raise ProblemError(409, error.sentence) from error
    return item(_replay_or_404(request, replay_id))


def _replay_or_404(request: HttpRequest, replay_id: int) -> visible_replays.Replay:
    replay = visible_replays.visible_replay(rights(request), replay_id)
    if replay is None:
        raise Http404("Replay not found, or you don't have access to it.")
    return replay


def _replay_request(person: Rights, body: NewReplay) -> ReplayRequest:
    return ReplayRequest(
        vhost=body.vhost,
        queue=body.queue,
        to_queue=body.to_queue,
        to_exchange=body.to_exchange,
        to_own_queue=body.to_own_queue,
        key=body.key,
        to_vhost=body.to_vhost,
        to_broker=None if body.to_broker_id is None else broker_or_404(person, body.to_broker_id),
        first=body.first,
        rate=body.rate,
        canary=body.canary,
        stop_after=body.stop_after,
        select=_selection(body.filters) if body.filters else ChosenLetters(),
        inbox=body.inbox,
        often=body.often,
    )


def _selection(filters: Filters) -> ChosenLetters:
    return ChosenLetters(
        digests=tuple(filters.digests),
        groups=tuple(filters.groups),
        headers=filters.headers,
        routing_key=filters.routing_key,
        reason=filters.reason,
        source_queue=filters.source_queue,
        died_after=_seconds("filters.died_after", filters.died_after),
        died_before=_seconds("filters.died_before", filters.died_before),
        text=filters.text,
    )


def _seconds(field: str, text: str) -> int | None:
    at_ms = moments.of_field(field, text)
    return None if at_ms is None else at_ms // 1000


def _table(
    replay: visible_replays.Replay, outcomes: list[LetterOutcome], why_not: Callable[[], str]
) -> Iterator[bytes]:
    yield csv_bytes([_COLUMNS])
    letters = map(letter, ledger.letters(replay, outcomes))
    while some := list(islice(letters, _ROWS_A_PIECE)):
        yield csv_bytes([_cell(getattr(entry, name)) for name in _COLUMNS] for entry in some)
        if sentence := why_not():
            yield csv_bytes([[f"error: {sentence}"]])
            raise BrokenOffError


def _cell(value: object) -> object:
    return harmless(value) if isinstance(value, str) else value
