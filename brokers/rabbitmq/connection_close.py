"""Closing a client's connection."""

from __future__ import annotations

from dataclasses import replace
from http import HTTPStatus

from brokers.rabbitmq import refusals
from brokers.rabbitmq.http import Client
from brokers.rabbitmq.management import api_url


def close_connection(client: Client, name: str, reason: str) -> None:
    """Close a connection by its name; its client and the broker's log are told the reason.

    Raises NotFoundError where it has ended, and other BrokerErrors.
    """
    url = api_url(client.endpoint, ["connections", name])
    plain = " ".join(reason.encode("ascii", "replace").decode().split())
    answer = client.request("DELETE", url, headers={"X-Reason": plain})
    if answer.status == HTTPStatus.UNAUTHORIZED and b"access object" in answer.body:
        # So RabbitMQ says that the user may sign in, and not do this [measured on 4.0 and 4.3].
        answer = replace(answer, status=HTTPStatus.FORBIDDEN)
    if answer.status >= 300:
        raise refusals.refusal(answer, client.endpoint, missing_tag="administrator")
