"""Publishes an edited copy of a message, and optionally removes the original."""

import hashlib
from dataclasses import dataclass, fields, replace
from typing import cast

from brokers.messages.content.reading import load_content_reader
from brokers.messages.content.source.claims import Address
from brokers.messages.errors import ReplayError
from brokers.messages.ledger.spec import HOLD_NONE, Edit, MessageSelection, ReplaySpec, Target, change_options
from brokers.messages.sending.preparing.header_edits import apply_header_edits, iter_header_paths
from brokers.messages.sending.preparing.route_lookup import set_up_route
from brokers.messages.sending.publishing.publisher import PublishStatus, publish_messages
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import decode_headers, decode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.libraries import UnreplayableError, read_message, restore_message
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, AuditedAction, act
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.messages.actions.publish_confirmation import preview_publish
from dashboard.messages.actions.replay_authorization import ReplayAccess, describe_message_options
from dashboard.messages.actions.replay_request import (
    DEFAULTS,
    HeaderChoice,
    JobRequest,
    build_request,
    require_own_targets,
)
from dashboard.messages.actions.saved_header_edits import load_header_edits
from dashboard.messages.actions.team_limit import require_own_receivers

_NOT_ROUTED = {
    PublishStatus.UNROUTABLE: "The message was not routed to any queue. Check the target.",
    PublishStatus.REFUSED: "RabbitMQ rejected the message.",
    PublishStatus.UNCONFIRMED: "The message was not confirmed but may have arrived. Check the target before you retry.",
}


@dataclass(frozen=True, slots=True)
class OriginalMessage:
    """A message before the user edited it, in a queue or in the archive. `digest` is its hexadecimal hash."""

    vhost: str
    queue: str
    digest: str
    raw: RawMessage
    is_archived: bool = False

    @property
    def delivery(self) -> Delivery:
        return Delivery(0, False, self.raw.exchange, self.raw.routing_key, self.raw.properties, self.raw.body)


def build_edit_request(
    broker: Broker, original: OriginalMessage, edited: RawMessage, route: tuple[str, str], *, keep_routing_key: bool
) -> JobRequest:
    """Return the replay that publishes the edited message and then removes the original, if that still exists."""
    saved = load_header_edits(broker, original.vhost, original.queue)
    before = dict(iter_header_paths(decode_headers(original.raw.properties) or ()))
    after = dict(iter_header_paths(decode_headers(edited.properties) or ()))
    exchange, key = route
    target = Target("queue", queue=key, keep_routing_key=keep_routing_key)
    if exchange:
        target = Target("exchange", exchange=exchange, key=key, masked_key=_mask_routing_key(original, key))
    spec = change_options(
        DEFAULTS,
        vhost=original.vhost,
        queue=original.queue,
        target=target,
        first=1,
        select=MessageSelection(digests=(original.digest,)),
        from_archive=original.is_archived,
        hold_after=HOLD_NONE,
        is_edited=True,
    )
    # A value that the user typed overrides the queue's saved edit.
    kept: dict[str, HeaderChoice] = {path: "keep" for path in saved if before.get(path) != after.get(path)}
    request = build_request(broker, spec, header_choices=kept)
    return replace(request, edit=Edit(edited.properties, edited.body), edited_parts=_list_changes(original.raw, edited))


def _list_changes(original: RawMessage, edited: RawMessage) -> tuple[str, ...]:
    """Return the names of the changed properties, and "body" if it changed. The audit log must get no values."""
    before, after = decode_properties(original.properties), decode_properties(edited.properties)
    names = [field.name for field in fields(before) if getattr(before, field.name) != getattr(after, field.name)]
    return (*names, "body") if original.body != edited.body else tuple(names)


def _mask_routing_key(original: OriginalMessage, key: str) -> str | None:
    """Return the routing key with its sensitive parts masked, or None if there is nothing to mask."""
    content = load_content_reader(original.queue).read(replace(original.raw, routing_key=key.encode()))
    shown = content.masked_message.routing_key.decode(errors="replace")
    return None if shown == key else shown


def _restore_for_consumer(message: RawMessage, spec: ReplaySpec) -> RawMessage:
    """Undo a client library's changes to a failed message, and edit its headers. Raises ActionRefusedError."""
    try:
        properties, body = restore_message(read_message(message.properties, message.body))
    except UnreplayableError as error:
        raise ActionRefusedError(str(error)) from error
    return replace(
        message,
        properties=apply_header_edits(properties, spec.header_edits),
        body=body,
    )


def _route_copy(broker: Broker, message: Delivery, spec: ReplaySpec, done: AuditedAction) -> Address:
    if spec.target.exchange:
        return spec.target.exchange.encode(), (spec.target.key or "").encode()

    def record_declaration(kind: str, name: str) -> None:
        done.add_details(**{f"declared_{kind}": [name]})

    try:
        return set_up_route(broker, spec, message, record_declaration)
    except ReplayError as error:
        raise ActionRefusedError(error.detail) from error


def publish_edited_copy(
    access: ReplayAccess, original: OriginalMessage, edited: RawMessage, request: JobRequest, consent: Consent
) -> None:
    """Publish the edited message and keep the original.

    Raises RefusedError, ActionRefusedError, and ConfirmationRequiredError if the target queue is full.
    """
    access.require_scope(request)
    actor, broker = access.actor, request.broker
    spec = cast("ReplaySpec", request.spec)
    to = f"exchange {spec.target.exchange}" if spec.target.exchange else spec.target.queue
    intent = {
        "to": to,
        "to_broker_id": broker.pk,
        "to_vhost": original.vhost,
        "digest": original.digest,
        "edited": request.edited_parts,
        "original": "kept",
        **describe_message_options(spec),
    }
    with (
        failures.convert_broker_errors(actor.rights, broker),
        act(
            actor,
            "letters.edit",
            needs=None,
            broker=broker,
            vhost=original.vhost,
            subject=original.queue,
            intent=intent,
        ) as done,
    ):
        require_own_targets(actor.rights, request)
        message = _restore_for_consumer(edited, spec)
        delivery = replace(original.delivery, properties=edited.properties, body=edited.body)
        exchange, key = _route_copy(broker, delivery, spec, done)
        copies = [replace(message, routing_key=key)]
        require_own_receivers(actor.rights, broker, original.vhost, exchange.decode(), copies)
        preview = preview_publish(broker, original.vhost, exchange.decode(), copies)
        # The copy's headers can have the time of the replay, so the confirmation is for the edited message.
        preview = replace(preview, request=[intent, hashlib.sha256(edited.properties + edited.body).hexdigest()])
        done.add_details(**require_confirmation(actor, preview, consent).to_audit_log_details())
        [outcome] = publish_messages(broker, original.vhost, exchange.decode(), copies)
        if outcome.fate is not PublishStatus.ROUTED:
            shows_reason = outcome.fate is PublishStatus.REFUSED and (
                actor.rights.can_see_whole_broker(broker.pk) or not outcome.by_broker
            )
            raise ActionRefusedError(f"{_NOT_ROUTED[outcome.fate]} {outcome.reason if shows_reason else ''}".strip())
        done.detail = "1 sent."
