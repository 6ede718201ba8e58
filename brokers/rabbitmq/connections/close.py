"""Closes a client connection through the management API."""

from dataclasses import replace
from http import HTTPStatus

from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.management.urls import build_api_url


def close_connection(client: Client, name: str, reason: str) -> None:
    """Close a connection by name. The reason is sent to the client and written to the broker's log.

    Raises NotFoundError if the connection has already ended, or another BrokerError.
    """
    url = build_api_url(client.endpoint, ["connections", name])
    headers = {"X-Reason": " ".join(reason.encode("ascii", "replace").decode().split())}
    answer = client.request("DELETE", url, headers=headers)
    if answer.status == HTTPStatus.NOT_FOUND:
        # For its first few seconds, a connection is found only without the statistics (measured on 3.10 and 4.3).
        answer = client.request("DELETE", f"{url}?disable_stats=true", headers=headers)
    if answer.status == HTTPStatus.UNAUTHORIZED and b"access object" in answer.body:
        # RabbitMQ responds this way if the user is authenticated but not allowed to do this (measured on 4.0 and 4.3).
        answer = replace(answer, status=HTTPStatus.FORBIDDEN)
    if answer.status >= 300:
        raise response_errors.build_status_error(answer, client.endpoint, missing_tag="administrator")
