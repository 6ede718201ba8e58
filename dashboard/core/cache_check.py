"""Checks the caches once per request."""

from collections.abc import Callable

from django.http import HttpRequest
from django.http.response import HttpResponseBase

from brokers.core.versions import check_caches_once


class CacheCheckMiddleware:
    """Applies to requests that only read. One that changes something may wait for a lock, and must then check again."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        if request.method not in {"GET", "HEAD"}:
            return self.get_response(request)
        with check_caches_once():
            return self.get_response(request)
