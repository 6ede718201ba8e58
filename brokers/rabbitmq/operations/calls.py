"""Builds and sends the management API requests for operations such as deleting a queue."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.rabbitmq.errors import BrokerError, ErrorKind, NotFoundError, RejectedError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.urls import build_api_url, validate_path_segments
from brokers.rabbitmq.operations.documents import (
    build_body_to_recreate_object,
    omit_unrequested_tracing,
    patch_document,
)
from brokers.rabbitmq.operations.missing_end import find_missing_source_or_destination
from brokers.rabbitmq.operations.operation import (
    OLDEST_VERSION,
    Operation,
    Record,
    Step,
    Values,
    describe_changed_object,
)
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.operations.undo_steps import UndoPlan, plan_undo
from brokers.rabbitmq.own_queues import is_tap_object

_SLOW_LIMITS: Final = Limits(connect=2.5, read=110.0, total=115.0)
_NO_RESPONSE: Final = frozenset({ErrorKind.TOO_SLOW, ErrorKind.RESET, ErrorKind.TRUNCATED})


class OutcomeUnknownError(BrokerError):
    """A request was sent but got no response. RabbitMQ may have made the change, or may still make it."""

    outcome_unknown = True

    def __init__(self, cause: BrokerError) -> None:
        super().__init__(
            cause.kind,
            "Outcome unknown: the broker did not respond, but it may still make the change.",
            "Check the object before you try again.",
        )


def may_have_reached_broker(error: BrokerError) -> bool:
    """Return whether a request that failed with this error may still have reached the broker."""
    return error.kind in _NO_RESPONSE or error.status in {HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT}


@dataclass(frozen=True, slots=True)
class Change:
    """A request that is ready to be sent. `record` is the object's current state, or None if missing or not fetched."""

    operation: Operation
    values: dict[str, Any]
    record: Record | None
    body: dict[str, Any]

    @property
    def object_display_name(self) -> str:
        """The display name of the object being changed. Connections use their client-provided name."""
        if self.operation.kind != "connection":
            return describe_changed_object(self.values)
        record = self.record or {}
        properties = record.get("client_properties")
        provided = properties.get("connection_name") if isinstance(properties, dict) else None
        if provided and isinstance(provided, str):
            return provided
        return f"a connection of user {record['user']}" if record.get("user") else "a connection"


class OperationCalls:
    """Runs management API operations on one broker. Every method can raise BrokerError."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.api = Management(client.endpoint, client=client)

    def fetch_json(self, *segments: str, **query: str) -> Any:
        """Return the JSON at an API path, or None for a 404. Lists omit the objects of live taps."""
        answer = self.api.get(segments, query)
        if answer.status == HTTPStatus.NOT_FOUND:
            self.api.raise_if_proxy_mishandles_slashes(answer)
            return None
        if answer.status != HTTPStatus.OK:
            raise response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")
        with response_errors.translate_decode_errors(answer, self.client.endpoint):
            document = msgspec.json.decode(answer.body)
        if isinstance(document, list) and segments[0] in {"queues", "exchanges", "bindings"}:
            return [
                row
                for row in document
                if not any(key in row and is_tap_object(row[key]) for key in ("name", "destination"))
            ]
        return document

    def prepare_change(self, step: Step) -> Change:
        """Build the request for an operation, based on the current state of the object that it changes.

        Raises InvalidValuesError if the input is invalid, and NotFoundError if the operation would delete an object
        that doesn't exist.
        """
        operation = OPERATIONS[step.operation]
        values = validate_operation_input(step)
        self._raise_if_broker_too_old(operation)
        record = self.fetch_current_state(operation, values)
        if record is None and operation.is_delete:
            self._raise_if_queue_is_down(operation, values)
            raise self._build_not_found_error(operation, values)
        if step.body is not None:
            return Change(operation, values, record, step.body)
        if record is not None and operation.is_edit:
            document = omit_unrequested_tracing(build_body_to_recreate_object(operation, record), values)
            return Change(operation, values, record, patch_document(operation, document, values))
        values = operation.validate_input_with_defaults(values)
        return Change(operation, values, record, patch_document(operation, {}, values))

    def plan_undo(self, change: Change) -> UndoPlan:
        """Return the plan for undoing a change. Call this before sending the change."""
        return plan_undo(self.fetch_json, change.operation, change.values, change.record, change.body)

    def send(self, change: Change, query: Mapping[str, str] | None = None) -> None:
        """Send a change to the broker. Raises OutcomeUnknownError if there is no response."""
        operation = change.operation
        segments = operation.build_path_segments({**(change.record or {}), **change.values})
        validate_path_segments(segments, self.client.endpoint)
        body = json.dumps(change.body).encode() if not operation.is_delete or "node" in change.body else None
        try:
            answer = self.client.request(
                operation.method,
                build_api_url(self.client.endpoint, segments, query),
                body=body,
                accept="*/*",
                headers=_build_request_headers(operation.headers or {}, change.values),
                limits=_SLOW_LIMITS if operation.slow else None,
            )
            if answer.status < HTTPStatus.MULTIPLE_CHOICES:
                return
            self.api.raise_if_proxy_mishandles_slashes(answer)
            raise response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")
        except BrokerError as error:
            if may_have_reached_broker(error):
                raise OutcomeUnknownError(error) from error
            is_missing_end = operation.name == "binding.add" and isinstance(error, NotFoundError)
            if is_missing_end and (missing := find_missing_source_or_destination(self.fetch_json, change.values)):
                raise missing from error
            raise

    def fetch_current_state(self, operation: Operation, values: Values) -> Record | None:
        """Fetch the object that an operation will change. None if it is missing or the operation doesn't need it."""
        if operation.find is not None:
            return operation.find(self.fetch_json, values)
        if not operation.is_delete and not operation.undo:
            return None
        # A queue's `contents` URL doesn't support GET, so read the queue itself.
        segments = operation.build_path_segments(values)
        query = {"disable_stats": "true"} if operation.kind in {"queue", "exchange", "vhost"} else {}
        record = self.fetch_json(*(segments[:-1] if operation.path_template[-1] == "contents" else segments), **query)
        if record is None or record.get("vhost", values.get("vhost")) != values.get("vhost"):
            return None
        return dict(record)

    def fetch_object_hash(self, step: Step) -> str:
        """Return a hash of the current state of an operation's target object, to detect concurrent edits."""
        operation = OPERATIONS[step.operation]
        return compute_state_digest(operation, self.fetch_current_state(operation, validate_operation_input(step)))

    def fetch_version(self) -> str:
        overview = self.fetch_json("overview", disable_stats="true", columns="rabbitmq_version") or {}
        return str(overview.get("rabbitmq_version", ""))

    def _raise_if_broker_too_old(self, operation: Operation) -> None:
        if operation.since > OLDEST_VERSION and not operation.is_supported_by(version := self.fetch_version()):
            reason = f"this requires RabbitMQ {operation.since[0]}.{operation.since[1]} or later, not {version}"
            raise RejectedError(self.client.endpoint.address, reason)

    def _raise_if_queue_is_down(self, operation: Operation, values: Values) -> None:
        """Raise RejectedError if the queue is unavailable because its node is down.

        RabbitMQ 3.10 returns 404 for such a queue, so it would otherwise be reported as missing.
        """
        listed = self.fetch_json("queues", values["vhost"], columns="name,state") if operation.kind == "queue" else None
        if {"name": values.get("name"), "state": "down"} in (listed or ()):
            raise RejectedError(self.client.endpoint.address, f"queue {values['name']} is down")

    def _build_not_found_error(self, operation: Operation, values: Values) -> NotFoundError:
        if operation.kind == "vhost":
            detail = f"Vhost {values['vhost']} is not protected."
            return NotFoundError(ErrorKind.NOT_FOUND, detail, "Nothing was changed.", status=404)
        what = operation.kind.replace("_", " ")
        where = f"in {values['vhost']} " if values.get("vhost") else ""
        place = values["node"] if "vhost" in values and "node" in values else self.client.endpoint.address
        detail = f"There is no {what} {describe_changed_object(values)} {where}on {place}."
        return NotFoundError(ErrorKind.NOT_FOUND, detail, "It may have been deleted.", status=404)


def validate_operation_input(step: Step) -> dict[str, Any]:
    """Return the validated field values. An edit needs only the fields that change. Raises InvalidValuesError."""
    operation = OPERATIONS[step.operation]
    if operation.is_edit:
        return operation.validate_partial_input(step.values)
    return operation.validate_input_with_defaults(step.values)


def compute_state_digest(operation: Operation, record: Record | None) -> str:
    """Return a hash of an object's state. Creating, editing or deleting the object changes the hash."""
    setter = OPERATIONS[operation.undo] if operation.is_delete and operation.undo else operation
    document = None if record is None else build_body_to_recreate_object(setter, record) if setter.is_edit else {}
    return hashlib.sha256(json.dumps(document, sort_keys=True).encode()).hexdigest()


def _build_request_headers(names: Mapping[str, str], values: Values) -> dict[str, str]:
    """Convert field values to single-line ASCII request headers."""
    return {
        header: " ".join(str(values[name]).encode("ascii", "replace").decode().split())
        for name, header in names.items()
        if values[name]
    }
