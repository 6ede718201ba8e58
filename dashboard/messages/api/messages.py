"""API endpoints that peek at, archive, requeue, publish and purge messages."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router

from brokers.messages.content.reading import load_queue_reader, validate_message_is_unmasked
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.reading.lock_cleanup import find_leftover_temporary_policy
from brokers.messages.reading.peek.streams import InvalidOffsetError, parse_stream_offset
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.messages.sending.publishing.publisher import PublishOutcome as Told
from brokers.messages.sending.publishing.publisher import PublishStatus
from brokers.messages.sending.undo.availability import UndoOffer
from brokers.messages.store.storage import iter_loaded_messages
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.topology.stored import load_packed_topology
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import get_broker_or_404, require_permission, require_vhost_access
from dashboard.accounts.rights import ANY_QUEUE, Permission
from dashboard.common.confirmations.api import PreviewOut
from dashboard.common.failures import convert_broker_errors
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.raw_path import decode_path_segment
from dashboard.core.api.schemas import Page, build_json_response, build_page
from dashboard.messages.actions import archive
from dashboard.messages.actions import messages as acting
from dashboard.messages.actions.publish_confirmation import preview_publish
from dashboard.messages.actions.put_back import put_back_and_wait
from dashboard.messages.actions.queue_protocol import set_queue_protocol
from dashboard.messages.actions.reveal import get_masked_or_unmasked_content_reader
from dashboard.messages.actions.team_limit import require_own_receivers
from dashboard.messages.api import message_schemas as shapes
from dashboard.messages.api.cross_site import reject_cross_site_request
from dashboard.messages.queries.collected import PEEK_ADVICE, describe_collected
from dashboard.operations.actions import operations

router = Router(tags=["messages"])
_QUEUE = "/brokers/{id:broker_id}/queues/{vhost}/{name}"
_ARCHIVE = "/brokers/{id:broker_id}/inbox"
# RabbitMQ's own API also uses this name for the default exchange.
_DEFAULT_EXCHANGE = "amq.default"
_ARCHIVE_WITHIN_S = 50.0
# Extra fields in the output of a peek or tap, which are ignored when a message is published.
_BESIDE = frozenset(shapes.SeenMessage.model_fields) - frozenset(shapes.Message.model_fields) | {"received_at"}


@router.get(
    f"{_QUEUE}/messages",
    operation_id="look_at_messages",
    response=shapes.Looked,
    summary="Peek at messages",
)
def peek_messages(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.PeekQuery]
) -> HttpResponse:
    """Peek at the first messages in a queue by reading and then requeuing them.

    Requires the permission to peek. The response's `plan` field describes the side effects of the peek.

    If requeuing could destroy messages, nothing is read and the response is 422. The error says whether to set
    `allow_policy` or to archive the messages.
    """
    reject_cross_site_request(request)
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    try:
        offset = parse_stream_offset(query.offset)
    except InvalidOffsetError as error:
        raise ProblemError(422, errors={"offset": str(error)}) from error
    reader = get_masked_or_unmasked_content_reader(
        get_api_actor(request), broker, place, queue, query.reveal, messages=query.count
    )
    with convert_peek_errors_to_http():
        reading = acting.peek_at_messages(
            get_api_actor(request), broker, place, queue, query.count, offset, allow_policy=query.allow_policy
        )
    return build_json_response(
        {
            "messages": [shapes.serialize_peeked_message(message, reader) for message in reading.messages],
            "plan": shapes.serialize_peek_plan(
                reading.plan, reading.facts, queue, find_leftover_temporary_policy(broker, place, queue)
            ),
            "archived": reading.archived,
            "fewer": reading.fewer,
            "collected_note": describe_collected(broker.pk, place, queue, PEEK_ADVICE),
        }
    )


@router.get(
    f"{_QUEUE}/messages/plan",
    operation_id="plan_look",
    response=shapes.LookPlan,
    summary="Preview a peek",
)
def preview_peek(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.LookQuery]
) -> dict[str, Any]:
    """Describe the side effects of a peek without reading any messages. Requires the permission to peek."""
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    with convert_peek_errors_to_http():
        facts, way = acting.choose_peek_method(
            get_api_actor(request), broker, place, queue, query.count, allow_policy=query.allow_policy
        )
    return shapes.serialize_peek_plan(way, facts, queue, find_leftover_temporary_policy(broker, place, queue))


@router.post(f"{_QUEUE}/messages/take", operation_id="take_messages", response=shapes.Taken, summary="Archive messages")
def archive_queue_messages(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Take
) -> shapes.Taken:
    """Move the first messages of a queue to Warren's archive. Requires the permissions to peek and to replay.

    The messages are acknowledged only after they have been stored.
    """
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    with _convert_not_found_to_404():
        archived = acting.archive_messages(
            get_api_actor(request), broker, place, queue, body.count, at_most_s=_ARCHIVE_WITHIN_S
        )
    return shapes.Taken(
        ids=archived.ids,
        again=archived.again,
        doubtful=archived.doubtful,
        fewer=archived.fewer,
        warning=archived.obstacle,
    )


@router.put(
    f"{_QUEUE}/protocol",
    operation_id="set_queue_protocol",
    response=shapes.QueueProtocol,
    summary="Set the message protocol",
)
def set_message_protocol(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.QueueProtocol
) -> shapes.QueueProtocol:
    """Name the protocol of the consumers that Warren can't detect. Requires the permission to replay."""
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    actor = get_api_actor(request)
    set_queue_protocol(actor, broker, place, queue, body.protocol or "", accepts_differences=body.accept_differences)
    return body


@router.delete(
    f"{_QUEUE}/messages",
    operation_id="purge_queue",
    response=shapes.Deleted | shapes.Previewed,
    summary="Purge a queue",
)
def purge_queue(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.PurgeQuery]
) -> shapes.Deleted | shapes.Previewed:
    """Delete all ready messages in a queue. Requires the permission to purge.

    To confirm, send the queue's name in the `confirm` parameter.
    """
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    user, purge, values = get_api_actor(request), OPERATIONS["queue.purge"], {"vhost": place, "name": queue}
    with _convert_not_found_to_404():
        if query.dry_run:
            return shapes.Previewed(
                preview=PreviewOut.from_preview(user, operations.preview_operation(user, broker, purge, values))
            )
        if query.confirm != queue:
            require_permission(user.rights, Permission.PURGE, broker, place, queue)
            raise ProblemError(409, f"The confirmation does not match {queue}. Nothing was deleted.")
        deleted = operations.run(user, broker, purge, values, query.to_consent()).deleted
    if deleted is None:
        raise ProblemError(503, "The queue was purged, but RabbitMQ did not report how many messages it deleted.")
    return shapes.Deleted(deleted=deleted)


@router.post(
    f"{_QUEUE}/publish", operation_id="publish_to_queue", response=shapes.Published, summary="Publish to a queue"
)
def publish_to_queue(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Publish
) -> shapes.Published:
    """Publish messages to a queue through the default exchange. Requires the permission to replay.

    The response is 200 even if some messages were not delivered, so check each outcome in the `messages` field.
    """
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    if body.key is not None:
        raise ProblemError(
            422,
            errors={"key": ("You can't set a routing key when publishing to a queue. Publish to an exchange instead.")},
        )
    return _publish_messages_from_request(request, broker, place, "", body, queue)


@router.post(
    "/brokers/{id:broker_id}/exchanges/{vhost}/{name}/publish",
    operation_id="publish",
    response=shapes.Published,
    summary="Publish to an exchange",
)
def publish_to_exchange(
    request: HttpRequest, broker_id: int, vhost: str, name: str, body: shapes.Publish
) -> shapes.Published:
    """Publish messages to an exchange. Requires the permission to replay.

    Use `amq.default` for the default exchange. The response is 200 even if some messages were not delivered, so check
    each outcome in the `messages` field.
    """
    broker, place, exchange = get_broker_vhost_and_name(request, broker_id, vhost, name)
    return _publish_messages_from_request(
        request, broker, place, "" if exchange == _DEFAULT_EXCHANGE else exchange, body, body.key
    )


@router.get(_ARCHIVE, operation_id="list_inbox", response=Page[shapes.InboxMessage], summary="List archived messages")
def list_archived_messages(request: HttpRequest, broker_id: int, query: Query[shapes.InboxQuery]) -> HttpResponse:
    """List the messages archived from a queue, oldest first. Requires the permission to peek."""
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    require_permission(person, Permission.PEEK, broker, query.vhost, query.queue)
    if query.safety_copies:
        messages = archive.open_safety_copies(get_api_actor(request), broker, query.vhost, query.queue)
    else:
        messages = archiving.get_archived_messages(broker, query.vhost, query.queue)
    messages = archiving.search_archive(messages, query.text, group=query.group)
    total = messages.count()
    rows = iter_loaded_messages(messages.values_list("pk", flat=True)[query.page_slice])
    reader = load_queue_reader(broker.pk, query.vhost, query.queue)
    return build_json_response(
        build_page(request, query, [shapes.serialize_archived_message(row, reader) for row in rows], total)
    )


@router.get(
    f"{_ARCHIVE}/{{id:letter_id}}",
    operation_id="get_inbox_letter",
    response=shapes.InboxMessage,
    summary="Get an archived message",
)
def get_archived_message(
    request: HttpRequest, broker_id: int, letter_id: int, query: Query[shapes.RevealQuery]
) -> HttpResponse:
    """Return an archived message or safety copy with its full body. Requires the permission to peek."""
    if query.reveal:
        reject_cross_site_request(request)
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    row = ArchivedMessage.objects.filter(broker=broker, pk=letter_id, place__in=[Place.HERE, Place.COPY]).first()
    if row is None or not person.can_see_vhost(broker.pk, row.vhost):
        raise Http404("Archived message not found, or you don't have access to it.")
    require_permission(person, Permission.PEEK, broker, row.vhost, row.queue)
    reader = get_masked_or_unmasked_content_reader(
        get_api_actor(request), broker, row.vhost, row.queue, query.reveal, digest=bytes(row.digest).hex()
    )
    reader = replace(reader, topology=load_packed_topology(broker.pk, row.vhost))
    return build_json_response(shapes.serialize_archived_message(row, reader, full_body=True))


@router.post(
    f"{_ARCHIVE}/put-back", operation_id="put_back", response=shapes.PutBack, summary="Requeue archived messages"
)
def requeue_archived_messages(request: HttpRequest, broker_id: int, body: shapes.ChosenToPutBack) -> shapes.PutBack:
    """Publish archived messages to the end of their source queue. Requires the permission to replay."""
    broker, selection = _parse_archive_selection(request, broker_id, body)
    messages = selection.find_messages(broker)
    back = put_back_and_wait(get_api_actor(request), broker, body.vhost, body.queue, messages, body.max_backlog)
    return shapes.PutBack(put_back=back)


@router.post(
    f"{_ARCHIVE}/discard",
    operation_id="discard_letters",
    response=shapes.Discarded | shapes.Previewed,
    summary="Delete archived messages",
)
def delete_archived_messages(
    request: HttpRequest, broker_id: int, body: shapes.Discard
) -> shapes.Discarded | shapes.Previewed:
    """Delete archived messages. Requires the permission to purge."""
    broker, selection = _parse_archive_selection(request, broker_id, body, is_copies=body.safety_copies)
    user = get_api_actor(request)
    if body.dry_run:
        preview = archive.preview_archived_message_deletion(user, broker, selection)
        if not body.keep_undo:
            preview = replace(preview, undo=UndoOffer.SKIPPED.value)
        return shapes.Previewed(preview=PreviewOut.from_preview(user, preview))
    consent = body.to_consent()
    deletion = archive.delete_archived_messages(user, broker, selection, consent, keep_undo=body.keep_undo)
    return shapes.Discarded(deleted=deletion.count, replay_id=deletion.job_id)


@router.post(
    f"{_ARCHIVE}/move-copies",
    operation_id="move_safety_copies",
    response=shapes.MovedCopies,
    summary="Move safety copies to the archive",
)
def move_safety_copies(request: HttpRequest, broker_id: int, body: shapes.Chosen) -> shapes.MovedCopies:
    """Turn safety copies into ordinary archived messages, without sending them. Requires the permission to replay."""
    broker, selection = _parse_archive_selection(request, broker_id, body, is_copies=True)
    return shapes.MovedCopies(moved=archive.move_safety_copies(get_api_actor(request), broker, selection))


def get_broker_vhost_and_name(request: HttpRequest, broker_id: int, vhost: str, name: str) -> tuple[Broker, str, str]:
    """Decode a URL path's vhost and its queue or exchange name. Raises Http404 if the user can't see the vhost."""
    person = get_api_rights(request)
    broker, place = get_broker_or_404(person, broker_id), decode_path_segment(vhost)
    require_vhost_access(person, broker, place)
    return broker, place, decode_path_segment(name)


def _parse_archive_selection(
    request: HttpRequest, broker_id: int, body: shapes.Chosen, *, is_copies: bool = False
) -> tuple[Broker, archive.ArchiveSelection]:
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    require_vhost_access(person, broker, body.vhost)
    ids = None if body.ids is None else tuple(body.ids)
    return broker, archive.ArchiveSelection(body.vhost, body.queue, ids, is_copies=is_copies)


def _publish_messages_from_request(
    request: HttpRequest, broker: Broker, vhost: str, exchange: str, body: shapes.Publish, key: str | None
) -> shapes.Published:
    actor, messages = get_api_actor(request), _parse_messages(body.messages)
    if body.dry_run:
        require_permission(actor.rights, Permission.REPLAY, broker, vhost, ANY_QUEUE)
        with convert_broker_errors(actor.rights, broker):
            require_own_receivers(actor.rights, broker, vhost, exchange, messages, key)
            preview = PreviewOut.from_preview(actor, preview_publish(broker, vhost, exchange, messages, key))
        return shapes.Published(**{fate.value: 0 for fate in PublishStatus}, messages=[], preview=preview)
    outcomes: list[Told] = []
    with _convert_not_found_to_404():
        counts = acting.publish_messages(
            actor, broker, vhost, exchange, messages, body.to_consent(), key=key, on_outcome=outcomes.append
        )
    fates = [shapes.MessageFate(fate=outcome.fate.value, reason=outcome.reason) for outcome in outcomes]
    return shapes.Published(**{fate.value: counts[fate] for fate in PublishStatus}, messages=fates, preview=None)


def _parse_messages(messages: list[dict[str, Any]]) -> list[RawMessage]:
    """Parse the request's messages. Raises ProblemError with an error for each invalid one."""
    parsed, errors = [], {}
    for place, value in enumerate(messages):
        try:
            parsed.append(validate_message_is_unmasked(message_from_json(value, ignore=_BESIDE)))
        except (InvalidMessageError, CodecError) as error:
            errors[f"messages.{place}"] = str(error)
    if errors:
        raise ProblemError(422, errors=dict(list(errors.items())[:20]))
    return parsed


@contextmanager
def convert_peek_errors_to_http() -> Iterator[None]:
    """Respond with 422 if the queue can't be peeked at, and with 503 for a temporary failure."""
    try:
        with _convert_not_found_to_404():
            yield
    except ActionRefusedError as error:
        cause = error.__cause__
        if isinstance(cause, PeekRefusedError) and cause.needs_policy:
            raise ProblemError(422, f"{error} {shapes.ALLOW_POLICY_HINT}", {"allow_policy": str(error)}) from error
        raise ProblemError(422 if isinstance(cause, PeekRefusedError) else 503, str(error)) from error


@contextmanager
def _convert_not_found_to_404() -> Iterator[None]:
    """Respond with 404 if the broker has no such queue, vhost or exchange."""
    try:
        yield
    except ActionRefusedError as error:
        if isinstance(error.__cause__, NotFoundError):
            raise Http404(str(error)) from error
        raise
