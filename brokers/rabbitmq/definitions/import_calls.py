"""Sending records to RabbitMQ's own import endpoint."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final

import msgspec

from brokers.rabbitmq import refusals
from brokers.rabbitmq.definitions.comparison import Difference
from brokers.rabbitmq.errors import RejectedError, clipped
from brokers.rabbitmq.http import Answer, Client, Limits
from brokers.rabbitmq.management import api_url

_LIMITS: Final = Limits(connect=3.0, read=300.0, total=300.0)
# RabbitMQ returns 500 for some invalid records.
_REJECTED: Final = frozenset({HTTPStatus.BAD_REQUEST, HTTPStatus.INTERNAL_SERVER_ERROR})


def send_records(client: Client, differences: Sequence[Difference]) -> Iterator[tuple[Difference, RejectedError]]:
    """Import the records of one section, and yield each record that RabbitMQ rejects. Raises BrokerError.

    RabbitMQ stops at the first error and doesn't name the record. Importing a record twice is harmless, so a rejected
    chunk is split until the records at fault are known and all others are imported.
    """
    body = json.dumps({differences[0].section.name: [difference.record for difference in differences]}).encode()
    url = api_url(client.endpoint, ["definitions"])
    answer = client.request("POST", url, body=body, accept="*/*", limits=_LIMITS)
    if answer.status < HTTPStatus.MULTIPLE_CHOICES:
        return
    if answer.status not in _REJECTED:
        raise refusals.refusal(answer, client.endpoint, missing_tag="administrator")
    if len(differences) == 1:
        reason = _reason(answer, client) or f"HTTP {answer.status}, see the broker's log"
        yield differences[0], RejectedError(client.endpoint.address, reason)
        return
    middle = len(differences) // 2
    yield from send_records(client, differences[:middle])
    yield from send_records(client, differences[middle:])


class _AmqpRefusal(msgspec.Struct):
    """How RabbitMQ 3.10 returns an AMQP error: a tag, the error's name, and its text as a list of characters."""

    reason: tuple[str, str, list[int], str]


def _reason(answer: Answer, client: Client) -> str:
    try:
        return clipped(bytes(msgspec.json.decode(answer.body, type=_AmqpRefusal).reason[2]).decode(errors="replace"))
    except (msgspec.DecodeError, ValueError):
        return refusals.reason_of(answer, client.endpoint)
