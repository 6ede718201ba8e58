"""Records the HTTP responses that an Apprise plugin receives, because Apprise doesn't expose their headers."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import requests

# Apprise copies the context to its worker threads.
_responses: ContextVar[list[requests.Response]] = ContextVar("apprise_responses")


class _RecordingRequests:
    """Stands in for the `requests` module inside a plugin's module."""

    def __getattr__(self, name: str) -> Any:
        original = getattr(requests, name)
        if name not in {"request", "get", "post", "put"}:
            return original

        def send(*args: Any, **options: Any) -> requests.Response:
            response: requests.Response = original(*args, **options)
            _responses.get([]).append(response)
            return response

        return send


@contextmanager
def record_responses(plugin: object) -> Iterator[list[requests.Response]]:
    """Yield a list that collects the plugin's responses within the block."""
    vars(sys.modules[type(plugin).__module__])["requests"] = _RecordingRequests()
    token = _responses.set([])
    try:
        yield _responses.get()
    finally:
        _responses.reset(token)
