"""Refuses gateway requests that would destroy messages as a side effect, unless the caller's token allows it."""

from base64 import b64decode
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from brokers.messages.files.formats import convert_untyped_header
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json
from brokers.rabbitmq.errors import RejectedError
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.routing.simulation import DEFAULT_EXCHANGE, to_amqp_exchange_name
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.common.confirmations.contract import NO_CONSENT, ConfirmationRequiredError, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.integrations.gateway.imports import list_imported_steps
from dashboard.operations.queries.losses import find_side_effect_losses
from dashboard.operations.queries.publish_losses import Arrivals
from dashboard.operations.queries.queue_counter import QueueCounter

_HOW_TO_PROCEED: Final = (
    "To proceed, make this change in Warren, or use a token that allows message loss "
    "(warren token create --allow-message-loss)."
)
# The actions whose names and body are those of an operation.
_OPERATIONS: Final = {
    **{name: name for name in ("policy.set", "policy.delete", "operator_policy.set", "operator_policy.delete")},
    **{name: name for name in ("queue.delete", "exchange.delete", "shovel.delete", "shovel.restart", "parameter.set")},
    "parameter.clear": "parameter.delete",
    "connection.close": "connection.close",
}


@dataclass(frozen=True, slots=True)
class WriteRequest:
    """A management API request. `names` has the values in its path, and its connection's vhost if it closes one."""

    action: str
    segments: list[str]
    names: Mapping[str, str]
    body: Mapping[str, Any]


def refuse_side_effect_losses(actor: Actor, broker: Broker, request: WriteRequest) -> None:
    """Raise ActionRefusedError if a request would destroy messages that it doesn't name. Raises BrokerError."""
    try:
        with QueueCounter(broker, patient=True) as counter:
            losses = _find_losses(counter, request)
        require_confirmation(actor, Preview(DestructiveAction.OPERATION, (broker,), None, "", losses), NO_CONSENT)
    except ConfirmationRequiredError as error:
        raise ActionRefusedError(error.describe(_HOW_TO_PROCEED)) from error
    except RejectedError as error:
        raise ActionRefusedError(f"Nothing was changed: {error.reason}.") from error


def _find_losses(counter: QueueCounter, request: WriteRequest) -> tuple[Loss, ...]:
    names = request.names
    if request.action == "messages.publish":
        arrivals = Arrivals(counter, names["vhost"], to_amqp_exchange_name(names["name"]))
        arrivals.add(parse_published_message(request.body))
    elif request.action == "messages.get" and request.body.get("ackmode") == "reject_requeue_false":
        arrivals = Arrivals(counter, names["vhost"], DEFAULT_EXCHANGE)
        arrivals.add_rejected(names["name"], request.body["count"])
    else:
        return find_side_effect_losses(counter, list(_list_steps(counter, request)))
    return arrivals.find_losses()


def _list_steps(counter: QueueCounter, request: WriteRequest) -> Iterator[Step]:
    if request.action in _OPERATIONS:
        yield Step(_OPERATIONS[request.action], dict(request.names), dict(request.body))
    elif request.action == "definitions.import":
        yield from list_imported_steps(request.body, request.names.get("vhost", ""))
    elif request.action == "binding.delete":
        # The path has only a digest of the binding's arguments.
        if binding := counter.call_api_as_monitoring_user(*request.segments):
            yield Step("binding.delete", binding)
    elif request.action == "connection.close_of_user":
        for connection in counter.call_api_as_monitoring_user(*request.segments) or ():
            yield Step("connection.close", {"vhost": connection["vhost"], "name": connection["name"]})


def parse_published_message(body: Mapping[str, Any]) -> RawMessage:
    """Return what decides a message's route and size. RabbitMQ validates the rest."""
    key = str(body.get("routing_key", "")).encode()
    payload = str(body.get("payload", "")).encode()
    properties = body.get("properties")
    headers = properties.get("headers") if isinstance(properties, dict) else None
    try:
        if isinstance(headers, dict):
            headers = convert_untyped_header(headers)["value"]
        # Any expiration can pass the message on to the queue's dead-letter exchange.
        expiry = {"expiration": "0"} if isinstance(properties, dict) and "expiration" in properties else {}
        encoded = message_from_json({"properties": {"headers": headers or {}, **expiry}}).properties
        return RawMessage(
            b"", key, encoded, b64decode(payload) if body.get("payload_encoding") == "base64" else payload
        )
    except (InvalidMessageError, CodecError, ValueError, RecursionError) as error:
        raise ActionRefusedError(f"Nothing was published: {error}") from error
