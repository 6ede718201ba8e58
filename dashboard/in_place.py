"""The server's side of static/js/dialogs.js and refresh.js, which load pages without leaving the current one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.contrib.messages import get_messages
from django.http import HttpRequest
from django.http.response import HttpResponseBase, HttpResponseRedirectBase

from dashboard.pages.responses import local_path

# Sent with a dialog's requests: the URL of the page behind the dialog.
DIALOG_HEADER: Final = "Warren-Dialog"
# Sent when a live page refreshes itself.
REFRESH_HEADER: Final = "Warren-Refresh"


def page_behind(request: HttpRequest) -> str:
    """Return the URL of the page behind the dialog that sent the request, or "" for any other request."""
    return local_path(request.headers.get(DIALOG_HEADER, ""))


def messages(request: HttpRequest) -> dict[str, object]:
    """Replace Django's context processor, so that background requests leave the messages in their storage.

    All tabs share that storage. A tab that refreshed itself would otherwise take the result meant for another tab.
    """
    is_background = request.method == "GET" and any(
        name in request.headers for name in (DIALOG_HEADER, REFRESH_HEADER, "HX-Request")
    )
    return {"messages": () if is_background else get_messages(request)}


class DialogRedirectMiddleware:
    """Turns a redirect for a dialog into 204 with the same Location, because `fetch` can't read a redirect."""

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase | Awaitable[HttpResponseBase]]) -> None:
        self.get_response = get_response
        if iscoroutinefunction(get_response):
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> HttpResponseBase | Awaitable[HttpResponseBase]:
        response = self.get_response(request)
        if DIALOG_HEADER not in request.headers:
            return response
        return _expose(response) if isinstance(response, HttpResponseBase) else _expose_later(response)


async def _expose_later(response: Awaitable[HttpResponseBase]) -> HttpResponseBase:
    return _expose(await response)


def _expose(response: HttpResponseBase) -> HttpResponseBase:
    if isinstance(response, HttpResponseRedirectBase):
        response.status_code = HTTPStatus.NO_CONTENT
    return response
