"""Middleware that routes API requests by their undecoded path and formats errors as RFC 9457 JSON."""

from collections.abc import Callable

from django.http import HttpRequest
from django.http.response import HttpResponseBase

from dashboard.core.api.errors import CONTENT_TYPE, build_error_response
from dashboard.core.api.raw_path import get_raw_api_path, is_api_path, restore_percent_encoding

_KEPT = ("Allow", "Retry-After", "WWW-Authenticate")


class ApiMiddleware:
    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        if not is_api_path(request.path_info):
            return self.get_response(request)
        request.path_info = get_raw_api_path(request) or restore_percent_encoding(request.path_info)
        return _finalize_response(self.get_response(request))


def _finalize_response(answer: HttpResponseBase) -> HttpResponseBase:
    """Disable caching of an API response, and convert it to RFC 9457 JSON if it is an error."""
    if answer.status_code >= 400 and answer.headers.get("Content-Type") != CONTENT_TYPE:
        kept = {name: answer.headers[name] for name in _KEPT if name in answer.headers}
        answer = build_error_response(answer.status_code, headers=kept)
    answer.headers["Cache-Control"] = "no-store"
    answer.headers["Vary"] = "Authorization, Cookie"
    return answer
