"""Tests topic permissions, which RabbitMQ checks in addition to the read and write permissions.

RabbitMQ checks them only for an exchange that exists. The test therefore publishes in a transaction that it never
commits, and removes a binding that doesn't exist. A random routing key stands for all keys.
"""

import secrets
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.connect.permission_levels import Requirement
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.response_errors import translate_decode_errors
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.decoding import decode_list
from brokers.rabbitmq.management.structs import Exchange
from brokers.rabbitmq.management.urls import UNNAMEABLE

_MOST_EXCHANGES: Final = 50
_QUERY: Final = {"columns": "name,type,internal", "disable_stats": "true"}


def list_topic_exchanges(endpoint: Endpoint, vhost: str, seconds: float) -> list[Exchange]:
    """Return the topic exchanges to test, or only the built-in one if they can't be listed. Raises BrokerError."""
    if vhost not in UNNAMEABLE:
        with Client(endpoint, Limits(connect=seconds, read=seconds, total=seconds)) as client:
            answer = Management(endpoint, client=client).get(["exchanges", vhost], _QUERY)
        if answer.status == HTTPStatus.OK:
            with translate_decode_errors(answer, endpoint):
                return [one for one in decode_list(answer.body, Exchange) if one.type == "topic"][:_MOST_EXCHANGES]
    return [Exchange(name="amq.topic")]


def has_topic_permission(connection: Connection, need: Requirement, exchanges: Sequence[Exchange]) -> bool:
    """Return whether the user may publish (TOPIC_WRITE) or bind (TOPIC_READ) with any key. Raises BrokerError."""
    absent = f"connection-test.{secrets.token_hex(16)}".encode()
    channel = connection.channel()
    for exchange in exchanges:
        try:
            if need is Requirement.TOPIC_READ:
                channel.unbind_queue(absent, exchange.name.encode(), absent)
            elif not exchange.internal:
                channel.publish_and_roll_back(exchange.name.encode(), absent)
        except ForbiddenError:
            return False
        except NotFoundError:  # the exchange was just deleted
            channel = connection.channel()
    return True
