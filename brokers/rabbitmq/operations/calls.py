"""Running an operation: reading its object, building the request from it, and sending that."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.rabbitmq import refusals
from brokers.rabbitmq.errors import BrokerError, ErrorKind, NotFoundError, RejectedError
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.management import Management, api_url, check_nameable
from brokers.rabbitmq.operations.documents import document_of, patch
from brokers.rabbitmq.operations.missing_end import find_missing_end
from brokers.rabbitmq.operations.operation import OLDEST_VERSION, Operation, Record, Step, Values, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.operations.undo_steps import UndoPlan, plan_undo

_SLOW_LIMITS: Final = Limits(connect=2.5, read=110.0, total=115.0)
_NO_RESPONSE: Final = frozenset({ErrorKind.TOO_SLOW, ErrorKind.RESET, ErrorKind.TRUNCATED})


class OutcomeUnknownError(BrokerError):
    """A request was sent, and no response came. RabbitMQ may have made the change, or may still make it."""

    outcome_unknown = True

    def __init__(self, cause: BrokerError) -> None:
        super().__init__(
            cause.kind,
            "Outcome unknown: the broker did not respond, but it may still make the change.",
            "Check the object before you try again.",
        )


def may_have_arrived(error: BrokerError) -> bool:
    """Return whether the broker may have received the request that ended in this error."""
    return error.kind in _NO_RESPONSE or error.status in {HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT}


@dataclass(frozen=True, slots=True)
class Change:
    """A step that is ready to be sent. `record` is its object before the change, or None."""

    operation: Operation
    values: dict[str, Any]
    record: Record | None
    body: dict[str, Any]

    @property
    def subject(self) -> str:
        """The object's name as users know it. For a connection, that is the name that its client provides."""
        if self.operation.kind != "connection":
            return subject_of(self.values)
        record = self.record or {}
        properties = record.get("client_properties")
        provided = properties.get("connection_name") if isinstance(properties, dict) else None
        if provided and isinstance(provided, str):
            return provided
        return f"a connection of user {record['user']}" if record.get("user") else "a connection"


class OperationCalls:
    """Operations on one broker, as the user that the client signs in. Every method raises BrokerError."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.api = Management(client.endpoint, client=client)

    def read(self, *segments: str, **query: str) -> Any:
        """Return the JSON at a path, or None for 404."""
        answer = self.api.get(segments, query)
        if answer.status == HTTPStatus.NOT_FOUND:
            self.api.check_slashes(answer)
            return None
        if answer.status != HTTPStatus.OK:
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        with refusals.decoding(answer, self.client.endpoint):
            return msgspec.json.decode(answer.body)

    def prepare(self, step: Step) -> Change:
        """Read a step's object and build the request. Raises InvalidValuesError, and NotFoundError for a delete."""
        operation = OPERATIONS[step.operation]
        values = identify(step)
        self._require_version(operation)
        record = self.record(operation, values)
        if record is None and operation.deletes:
            self._refuse_if_down(operation, values)
            raise self._missing(operation, values)
        if step.body is not None:
            return Change(operation, values, record, step.body)
        if record is not None and operation.edits:
            return Change(operation, values, record, patch(operation, document_of(operation, record), values))
        values = operation.read(values)
        return Change(operation, values, record, patch(operation, {}, values))

    def plan_undo(self, change: Change) -> UndoPlan:
        """Return how to undo a change that has not been sent yet."""
        return plan_undo(self.read, change.operation, change.values, change.record, change.body)

    def send(self, change: Change, query: Mapping[str, str] | None = None) -> None:
        """Send a change. Raises OutcomeUnknownError if no response comes."""
        operation = change.operation
        segments = operation.segments({**(change.record or {}), **change.values})
        check_nameable(segments, self.client.endpoint)
        body = json.dumps(change.body).encode() if not operation.deletes or "node" in change.body else None
        try:
            answer = self.client.request(
                operation.method,
                api_url(self.client.endpoint, segments, query),
                body=body,
                accept="*/*",
                headers=_headers(operation.headers or {}, change.values),
                limits=_SLOW_LIMITS if operation.slow else None,
            )
            if answer.status < HTTPStatus.MULTIPLE_CHOICES:
                return
            self.api.check_slashes(answer)
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        except BrokerError as error:
            if may_have_arrived(error):
                raise OutcomeUnknownError(error) from error
            is_missing_end = operation.name == "binding.add" and isinstance(error, NotFoundError)
            if is_missing_end and (missing := find_missing_end(self.read, change.values)):
                raise missing from error
            raise

    def record(self, operation: Operation, values: Values) -> Record | None:
        """Return an operation's object as the broker has it now, or None."""
        if operation.find is not None:
            return operation.find(self.read, values)
        if not operation.deletes and not operation.undo:
            return None
        # A queue's contents can't be read by GET.
        segments = operation.segments(values)
        query = {"disable_stats": "true"} if operation.kind in {"queue", "exchange", "vhost"} else {}
        record = self.read(*(segments[:-1] if operation.address[-1] == "contents" else segments), **query)
        if record is None or record.get("vhost", values.get("vhost")) != values.get("vhost"):
            return None
        return dict(record)

    def state(self, step: Step) -> str:
        """Return `state_of` for a step's object as it is now."""
        operation = OPERATIONS[step.operation]
        return state_of(operation, self.record(operation, identify(step)))

    def version(self) -> str:
        """Return the broker's version of RabbitMQ."""
        overview = self.read("overview", disable_stats="true", columns="rabbitmq_version") or {}
        return str(overview.get("rabbitmq_version", ""))

    def _require_version(self, operation: Operation) -> None:
        if operation.since > OLDEST_VERSION and not operation.is_in(version := self.version()):
            reason = f"this requires RabbitMQ {operation.since[0]}.{operation.since[1]} or later, not {version}"
            raise RejectedError(self.client.endpoint.address, reason)

    def _refuse_if_down(self, operation: Operation, values: Values) -> None:
        """3.10 returns 404 for a queue whose node is down, but still lists it."""
        listed = self.read("queues", values["vhost"], columns="name,state") if operation.kind == "queue" else None
        if {"name": values.get("name"), "state": "down"} in (listed or ()):
            raise RejectedError(self.client.endpoint.address, f"queue {values['name']} is down")

    def _missing(self, operation: Operation, values: Values) -> NotFoundError:
        if operation.kind == "vhost":
            sentence = f"Vhost {values['vhost']} is not protected."
            return NotFoundError(ErrorKind.NOT_FOUND, sentence, "Nothing was changed.", status=404)
        what = operation.kind.replace("_", " ")
        where = f"in {values['vhost']} " if values.get("vhost") else ""
        place = values["node"] if "vhost" in values and "node" in values else self.client.endpoint.address
        sentence = f"There is no {what} {subject_of(values)} {where}on {place}."
        return NotFoundError(ErrorKind.NOT_FOUND, sentence, "It may have been deleted.", status=404)


def identify(step: Step) -> dict[str, Any]:
    """Return a step's checked values. An edit needs only those that name its object. Raises InvalidValuesError."""
    operation = OPERATIONS[step.operation]
    return operation.read_given(step.values) if operation.edits else operation.read(step.values)


def state_of(operation: Operation, record: Record | None) -> str:
    """Return a digest that changes if an object is created, edited or deleted."""
    setter = OPERATIONS[operation.undo] if operation.deletes and operation.undo else operation
    document = None if record is None else document_of(setter, record) if setter.edits else {}
    return hashlib.sha256(json.dumps(document, sort_keys=True).encode()).hexdigest()


def _headers(names: Mapping[str, str], values: Values) -> dict[str, str]:
    """Return fields as headers, which are plain ASCII on one line."""
    return {
        header: " ".join(str(values[name]).encode("ascii", "replace").decode().split())
        for name, header in names.items()
        if values[name]
    }
