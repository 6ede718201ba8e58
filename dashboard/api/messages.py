"""Messages of queues: look at them, take them into the inbox, put them back, publish, purge."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router

from brokers.messages import inbox
from brokers.messages.look import LookRefusedError
from brokers.messages.models import InboxLetter, Place
from brokers.messages.publish import Fate
from brokers.messages.publish import PublishOutcome as Told
from brokers.messages.queue_lock import left_on_broker
from brokers.messages.streams import BadStartError, start_of
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter, LetterError, from_json
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.guards import broker_or_404, check_vhost, require_power
from dashboard.accounts.rights import Power
from dashboard.acting import archive, operations
from dashboard.acting import messages as acting
from dashboard.api import message_shapes as shapes
from dashboard.api.auth import actor, rights
from dashboard.api.confirmation import PreviewOut
from dashboard.api.openapi import MAY_FAIL
from dashboard.api.problems import ProblemError
from dashboard.api.raw_path import decoded
from dashboard.api.shapes import Page, paged, plain, refuse_unknown

router = Router(tags=["messages"])
_QUEUE = "/brokers/{id:broker_id}/queues/{vhost}/{name}"
_INBOX = "/brokers/{id:broker_id}/inbox"
# Under this name RabbitMQ's own API knows the default exchange, too.
_DEFAULT_EXCHANGE = "amq.default"
_TAKEN_WITHIN_S = 50.0
# What `messages look` writes beside a letter's own fields, and what looks answer.
_BESIDE = frozenset(shapes.SeenMessage.model_fields) - frozenset(shapes.Message.model_fields)


@router.get(f"{_QUEUE}/messages", response=shapes.Looked, summary="Peek at messages", openapi_extra=MAY_FAIL)
def look_at_messages(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.LookQuery]
) -> HttpResponse:
    """Read the first messages in a queue and requeue them. Requires the permission to peek.

    `plan` describes the side effects. If requeuing could destroy messages, nothing is read and the response is 422. You
    can archive the messages instead.
    """
    refuse_unknown(request, shapes.LookQuery)
    _refuse_other_sites(request)
    broker, place, queue = _place(request, broker_id, vhost, name)
    try:
        offset = start_of(query.offset)
    except BadStartError as error:
        raise ProblemError(422, errors={"offset": str(error)}) from error
    with _refusal_as_problem():
        reading = acting.look(actor(request), broker, place, queue, query.count, offset)
    return plain(
        {
            "messages": [shapes.queue_message(letter) for letter in reading.letters],
            "plan": shapes.look_plan(reading.plan, reading.facts, queue, left_on_broker(broker, place, queue)),
            "fewer": reading.fewer,
        }
    )


@router.get(f"{_QUEUE}/messages/plan", response=shapes.LookPlan, summary="Preview a peek", openapi_extra=MAY_FAIL)
def plan_look(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.LookQuery]
) -> dict[str, Any]:
    """Describe the side effects of a peek without reading any messages. Requires the permission to peek."""
    refuse_unknown(request, shapes.LookQuery)
    broker, place, queue = _place(request, broker_id, vhost, name)
    with _refusal_as_problem():
        facts, way = acting.plan(actor(request), broker, place, queue, query.count)
    return shapes.look_plan(way, facts, queue, left_on_broker(broker, place, queue))


@router.post(f"{_QUEUE}/messages/take", response=shapes.Taken, summary="Archive messages")
def take_messages(request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Take) -> shapes.Taken:
    """Store a queue's first messages in Warren's archive, then acknowledge them. Requires the permission to peek."""
    refuse_unknown(request)
    broker, place, queue = _place(request, broker_id, vhost, name)
    with _missing_as_404():
        taken = acting.take(actor(request), broker, place, queue, body.count, at_most_s=_TAKEN_WITHIN_S)
    return shapes.Taken(ids=taken.ids, again=taken.again, doubtful=taken.doubtful, fewer=taken.fewer)


@router.delete(f"{_QUEUE}/messages", response=shapes.Deleted | shapes.Previewed, summary="Purge a queue")
def purge_queue(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.PurgeQuery]
) -> shapes.Deleted | shapes.Previewed:
    """Delete all ready messages of a queue. Requires the permission to purge, and the queue's name as `confirm`."""
    refuse_unknown(request, shapes.PurgeQuery)
    broker, place, queue = _place(request, broker_id, vhost, name)
    user, purge, values = actor(request), OPERATIONS["queue.purge"], {"vhost": place, "name": queue}
    with _missing_as_404():
        if query.dry_run:
            return shapes.Previewed(preview=PreviewOut.of(user, operations.preview(user, broker, purge, values)))
        if query.confirm != queue:
            require_power(user.rights, Power.PURGE, broker, place)
            raise ProblemError(409, f"The confirmation does not match {queue}. Nothing was deleted.")
        deleted = operations.run(user, broker, purge, values, query.consent()).deleted
    if deleted is None:
        raise ProblemError(503, "The queue was purged, but RabbitMQ did not report how many messages it deleted.")
    return shapes.Deleted(deleted=deleted)


@router.post(f"{_QUEUE}/publish", response=shapes.Published, summary="Publish to a queue")
def publish_to_queue(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Publish
) -> shapes.Published:
    """Publish messages to a queue through the default exchange. Requires the permission to replay.

    The response is 200 even if some messages were not delivered. `messages` has the outcome for each one.
    """
    refuse_unknown(request)
    broker, place, queue = _place(request, broker_id, vhost, name)
    if body.key is not None:
        raise ProblemError(
            422,
            errors={"key": ("You can't set a routing key when publishing to a queue. Publish to an exchange instead.")},
        )
    return _publish(request, broker, place, "", body, queue)


@router.post(
    "/brokers/{id:broker_id}/exchanges/{vhost}/{name}/publish",
    response=shapes.Published,
    summary="Publish to an exchange",
)
def publish(request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Publish) -> shapes.Published:
    """Publish messages to an exchange. Use `amq.default` for the default exchange. Requires the permission to replay.

    The response is 200 even if some messages were not delivered. `messages` has the outcome for each one.
    """
    refuse_unknown(request)
    broker, place, exchange = _place(request, broker_id, vhost, name)
    return _publish(request, broker, place, "" if exchange == _DEFAULT_EXCHANGE else exchange, body, body.key)


@router.get(_INBOX, response=Page[shapes.InboxMessage], summary="List archived messages")
def list_inbox(request: HttpRequest, broker_id: int, query: Query[shapes.InboxQuery]) -> HttpResponse:
    """List the messages archived from a queue, oldest first. Requires the permission to peek."""
    refuse_unknown(request, shapes.InboxQuery)
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    require_power(person, Power.LOOK, broker, query.vhost)
    letters = inbox.search(inbox.letters_of(broker, query.vhost, query.queue), query.text, group=query.group)
    total = letters.count()
    rows = letters.defer("body")[query.span]
    return plain(paged(request, query, [shapes.inbox_message(row) for row in rows], total))


@router.get(f"{_INBOX}/{{id:letter_id}}", response=shapes.InboxMessage, summary="Get an archived message")
def get_inbox_letter(request: HttpRequest, broker_id: int, letter_id: int) -> HttpResponse:
    """Return an archived message with its full body. Requires the permission to peek."""
    refuse_unknown(request)
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    row = InboxLetter.objects.filter(broker=broker, pk=letter_id, place=Place.HERE).first()
    if row is None or not person.sees_vhost(broker.pk, row.vhost):
        raise Http404("Archived message not found, or you don't have access to it.")
    require_power(person, Power.LOOK, broker, row.vhost)
    return plain(shapes.inbox_message(row, full_body=True))


@router.post(f"{_INBOX}/put-back", response=shapes.PutBack, summary="Requeue archived messages")
def put_back(request: HttpRequest, broker_id: int, body: shapes.Chosen) -> shapes.PutBack:
    """Publish archived messages to the end of their source queue. Requires the permission to replay."""
    refuse_unknown(request)
    broker, selection = _selection(request, broker_id, body)
    back = acting.put_back(actor(request), broker, body.vhost, body.queue, selection.rows(broker))
    return shapes.PutBack(put_back=back)


@router.post(f"{_INBOX}/discard", response=shapes.Deleted | shapes.Previewed, summary="Delete archived messages")
def discard_letters(request: HttpRequest, broker_id: int, body: shapes.Discard) -> shapes.Deleted | shapes.Previewed:
    """Delete archived messages permanently. Requires the permission to purge."""
    refuse_unknown(request)
    broker, selection = _selection(request, broker_id, body)
    user = actor(request)
    if body.dry_run:
        return shapes.Previewed(preview=PreviewOut.of(user, archive.preview_delete(user, broker, selection)))
    return shapes.Deleted(deleted=archive.delete(user, broker, selection, body.consent()))


def _place(request: HttpRequest, broker_id: int, vhost: str, name: str) -> tuple[Broker, str, str]:
    """Return the broker and the two names. Raises Http404 where the person sees no such vhost."""
    person = rights(request)
    broker, place = broker_or_404(person, broker_id), decoded(vhost)
    check_vhost(person, broker, place)
    return broker, place, decoded(name)


def _selection(request: HttpRequest, broker_id: int, body: shapes.Chosen) -> tuple[Broker, archive.ArchiveSelection]:
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    check_vhost(person, broker, body.vhost)
    return broker, archive.ArchiveSelection(body.vhost, body.queue, ids=None if body.ids is None else tuple(body.ids))


def _publish(
    request: HttpRequest, broker: Broker, vhost: str, exchange: str, body: shapes.Publish, key: str | None
) -> shapes.Published:
    outcomes: list[Told] = []
    with _missing_as_404():
        counts = acting.publish(
            actor(request), broker, vhost, exchange, _letters(body.messages), key=key, on_outcome=outcomes.append
        )
    fates = [shapes.MessageFate(fate=outcome.fate.value, reason=outcome.reason) for outcome in outcomes]
    return shapes.Published(**{fate.value: counts[fate] for fate in Fate}, messages=fates)


def _letters(messages: list[dict[str, Any]]) -> list[Letter]:
    """Return the messages that were sent. Raises ProblemError that names each one that is none."""
    letters, errors = [], {}
    for place, value in enumerate(messages):
        try:
            letters.append(from_json(value, ignore=_BESIDE))
        except (LetterError, CodecError) as error:
            errors[f"messages.{place}"] = str(error)
    if errors:
        raise ProblemError(422, errors=dict(list(errors.items())[:20]))
    return letters


def _refuse_other_sites(request: HttpRequest) -> None:
    """Raise ProblemError where a page elsewhere makes the person's browser ask: reading leaves traces in the queue."""
    by_session = "Authorization" not in request.headers
    if by_session and request.headers.get("Sec-Fetch-Site", "none") not in {"none", "same-origin"}:
        raise ProblemError(403, "Cross-site requests can't use your browser session. Nothing was read.")


@contextmanager
def _refusal_as_problem() -> Iterator[None]:
    """Answer 422 where the queue can't be looked at, and 503 where it can't be for now: a GET has no conflicts."""
    try:
        with _missing_as_404():
            yield
    except ActRefusedError as error:
        raise ProblemError(422 if isinstance(error.__cause__, LookRefusedError) else 503, str(error)) from error


@contextmanager
def _missing_as_404() -> Iterator[None]:
    """Answer 404 where the broker has no such queue, vhost or exchange."""
    try:
        yield
    except ActRefusedError as error:
        if isinstance(error.__cause__, NotFoundError):
            raise Http404(str(error)) from error
        raise
