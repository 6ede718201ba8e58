"""Sends an Apprise plugin's requests through Warren's HTTP session, and records the responses, which Apprise hides."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from http import HTTPStatus
from typing import Any

import requests

from brokers.notifications.channels import outgoing
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http.session import Session

# Apprise copies the context to its worker threads.
_responses: ContextVar[list[requests.Response | BrokerError]] = ContextVar("apprise_responses")


def open_service_session() -> Session:
    """Return a session for a chat or pager service. Its host is fixed, so private addresses are allowed."""
    # Some services repeat the message in their response.
    return Session(replace(outgoing.LIMITS, max_bytes=1024 * 1024))


class _RecordingRequests:
    """Stands in for the `requests` module inside a plugin's module."""

    def __getattr__(self, name: str) -> Any:
        if name not in {"request", "get", "post", "put"}:
            return getattr(requests, name)

        def send(*args: Any, **options: Any) -> requests.Response:
            try:
                with open_service_session() as session:
                    response: requests.Response = getattr(session, name)(*args, **options)
            except BrokerError as error:
                _responses.get([]).append(error)
                raise requests.ConnectionError(error.detail) from None
            _responses.get([]).append(response)
            if response.status_code == HTTPStatus.TOO_MANY_REQUESTS:
                # Discord's plugin would sleep until the limit resets, which can outlast the notification's lease.
                raise requests.HTTPError(response=response)
            return response

        return send


@contextmanager
def record_responses(plugin: object) -> Iterator[list[requests.Response | BrokerError]]:
    """Yield a list that collects the plugin's responses and network errors within the block."""
    vars(sys.modules[type(plugin).__module__])["requests"] = _RecordingRequests()
    token = _responses.set([])
    try:
        yield _responses.get()
    finally:
        _responses.reset(token)
