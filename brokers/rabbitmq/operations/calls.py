"""Doing an operation: what there is before it, the way back, and the call itself."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

import msgspec

from brokers.rabbitmq import refusals
from brokers.rabbitmq.errors import ErrorKind, NotFoundError
from brokers.rabbitmq.http import Client
from brokers.rabbitmq.management import Management, api_url, check_nameable
from brokers.rabbitmq.operations.operation import Operation, Record, Step, Values, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS


@dataclass(frozen=True, slots=True)
class PriorState:
    """What there was before an operation (None: nothing), and the steps that bring it back."""

    record: Record | None
    undo: tuple[Step, ...]


class OperationCalls:
    """Operations on one broker, as the user that the client signs in. Every method raises BrokerError."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.api = Management(client.endpoint, client=client)

    def read(self, *segments: str, **query: str) -> Any:
        """Return what an address tells, None where there is nothing."""
        answer = self.api.get(segments, query)
        if answer.status == HTTPStatus.NOT_FOUND:
            self.api.check_slashes(answer)
            return None
        if answer.status != HTTPStatus.OK:
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        with refusals.decoding(answer, self.client.endpoint):
            return msgspec.json.decode(answer.body)

    def before(self, operation: Operation, values: Values) -> PriorState:
        """Return what there is now, and what would undo the operation.

        Raises NotFoundError where there is nothing to delete, or where it is in another vhost.
        """
        record = self.record(operation, values)
        if record is None:
            if operation.deletes:
                raise self._missing(operation, values)
            # What is undone by itself gets its old values back, and had none.
            back = OPERATIONS[operation.undo] if operation.undo not in {"", operation.name} else None
            names = {field.name: values[field.name] for field in back.fields} if back is not None else {}
            return PriorState(None, (Step(back.name, names),) if back is not None else ())
        if not operation.undo:
            return PriorState(record, ())
        # What is deleted is declared again; what is changed gets its old values.
        back = OPERATIONS[operation.undo] if operation.deletes else operation
        old_values = back.values_of(record, values)
        if not operation.deletes and old_values == {name: values[name] for name in old_values}:
            return PriorState(record, ())
        follows = operation.follows(self.read, values) if operation.follows else []
        return PriorState(record, (Step(back.name, old_values), *follows))

    def do(self, operation: Operation, values: Values, record: Record | None) -> None:
        """Make the call. `record` is what `before` found."""
        segments = operation.segments({**(record or {}), **values})
        check_nameable(segments, self.client.endpoint)
        url = api_url(self.client.endpoint, segments)
        fields = operation.body(values)
        body = json.dumps(fields).encode() if not operation.deletes or "node" in fields else None
        answer = self.client.request(
            operation.method, url, body=body, accept="*/*", headers=_headers(operation.headers or {}, values)
        )
        if answer.status < 300:
            return
        self.api.check_slashes(answer)
        if answer.status == HTTPStatus.UNAUTHORIZED and b"access object" in answer.body:
            # So RabbitMQ says that the user may sign in, and not do this [measured on 4.0 and 4.3].
            answer = replace(answer, status=HTTPStatus.FORBIDDEN)
        raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")

    def record(self, operation: Operation, values: Values) -> Record | None:
        """Return what an operation is about as the broker has it now, None where it is not there."""
        if operation.find is not None:
            return operation.find(self.read, values)
        if not operation.deletes and not operation.undo:
            return None
        # What a queue holds has no address of its own that tells of it.
        segments = operation.segments(values)
        record = self.read(*(segments[:-1] if operation.address[-1] == "contents" else segments))
        if record is None or record.get("vhost", values.get("vhost")) != values.get("vhost"):
            return None
        return dict(record)

    def _missing(self, operation: Operation, values: Values) -> NotFoundError:
        what = operation.kind.replace("_", " ")
        where = f"in {values['vhost']} " if values.get("vhost") else ""
        place = values["node"] if "vhost" in values and "node" in values else self.client.endpoint.address
        sentence = f"There is no {what} {subject_of(values)} {where}on {place}."
        return NotFoundError(ErrorKind.NOT_FOUND, sentence, "It may have been deleted meanwhile.", status=404)


def _headers(names: Mapping[str, str], values: Values) -> dict[str, str]:
    """Return fields as headers, which are plain ASCII on one line."""
    return {
        header: " ".join(str(values[name]).encode("ascii", "replace").decode().split())
        for name, header in names.items()
        if values[name]
    }
