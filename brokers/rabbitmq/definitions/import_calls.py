"""Sends records to RabbitMQ's definitions import endpoint."""

import json
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final

import msgspec

from brokers.rabbitmq.definitions.comparison import Difference
from brokers.rabbitmq.errors import RejectedError, truncate_as_single_line
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse, Client
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.urls import build_api_url

_LIMITS: Final = Limits(connect=3.0, read=300.0, total=300.0)
# RabbitMQ returns 500 for some invalid records.
_REJECTED: Final = frozenset({HTTPStatus.BAD_REQUEST, HTTPStatus.INTERNAL_SERVER_ERROR})


def import_records_and_yield_failures(
    client: Client, differences: Sequence[Difference]
) -> Iterator[tuple[Difference, RejectedError]]:
    """Import a batch of definitions records, and yield each rejected record with its error.

    All records must be of the same kind, such as queues. RabbitMQ stops at the first invalid record without identifying
    it, so a rejected batch is split in half and each half is sent again. This is safe because importing a record twice
    has no further effect.

    Raises BrokerError if a request fails for any other reason.
    """
    body = json.dumps({differences[0].section.name: [difference.record for difference in differences]}).encode()
    url = build_api_url(client.endpoint, ["definitions"])
    answer = client.request("POST", url, body=body, accept="*/*", limits=_LIMITS)
    if answer.status < HTTPStatus.MULTIPLE_CHOICES:
        return
    if answer.status not in _REJECTED:
        raise response_errors.build_status_error(answer, client.endpoint, missing_tag="administrator")
    if len(differences) == 1:
        reason = _parse_rejection_reason(answer, client) or f"HTTP {answer.status}, see the broker's log"
        yield differences[0], RejectedError(client.endpoint.address, reason)
        return
    middle = len(differences) // 2
    yield from import_records_and_yield_failures(client, differences[:middle])
    yield from import_records_and_yield_failures(client, differences[middle:])


class _AmqpRefusal(msgspec.Struct):
    """An AMQP error in a response from RabbitMQ 3.10, which encodes the message as a list of bytes."""

    reason: tuple[str, str, list[int], str]


def _parse_rejection_reason(answer: BrokerResponse, client: Client) -> str:
    try:
        return truncate_as_single_line(
            bytes(msgspec.json.decode(answer.body, type=_AmqpRefusal).reason[2]).decode(errors="replace")
        )
    except msgspec.DecodeError, ValueError:
        return response_errors.extract_error_reason(answer, client.endpoint)
