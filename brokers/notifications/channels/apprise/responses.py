"""Sends an Apprise plugin's requests through the outbound proxy, and records the responses, which Apprise hides."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import requests

from brokers.core.outbound_proxy.adapter import ProxyError, ProxySession

# Apprise copies the context to its worker threads.
_responses: ContextVar[list[requests.Response | ProxyError]] = ContextVar("apprise_responses")


class _RecordingRequests:
    """Stands in for the `requests` module inside a plugin's module."""

    def __getattr__(self, name: str) -> Any:
        if name not in {"request", "get", "post", "put"}:
            return getattr(requests, name)

        def send(*args: Any, **options: Any) -> requests.Response:
            try:
                with ProxySession() as session:
                    response: requests.Response = getattr(session, name)(*args, **options)
            except ProxyError as error:
                _responses.get([]).append(error)
                raise
            _responses.get([]).append(response)
            return response

        return send


@contextmanager
def record_responses(plugin: object) -> Iterator[list[requests.Response | ProxyError]]:
    """Yield a list that collects the plugin's responses and proxy errors within the block."""
    vars(sys.modules[type(plugin).__module__])["requests"] = _RecordingRequests()
    token = _responses.set([])
    try:
        yield _responses.get()
    finally:
        _responses.reset(token)
