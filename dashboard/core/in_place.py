"""Server-side support for dialogs and background page refreshes (dialogs.js and refresh.js)."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from django.contrib.messages import get_messages
from django.http import HttpRequest
from django.http.response import HttpResponseBase, HttpResponseRedirectBase

from dashboard.core.responses import sanitize_local_path

# Sent with a dialog's requests: the URL of the page behind the dialog.
DIALOG_HEADER: Final = "Warren-Dialog"
# Sent when a live page refreshes itself.
REFRESH_HEADER: Final = "Warren-Refresh"


def get_dialog_parent_url(request: HttpRequest) -> str:
    """If the request came from a dialog, return the URL of the page on which the dialog is open.

    Otherwise, return "".
    """
    return sanitize_local_path(request.headers.get(DIALOG_HEADER, ""))


def messages(request: HttpRequest) -> dict[str, object]:
    """Add flash messages to the template context, except for GET requests that JavaScript sends in the background.

    This replaces Django's `messages` context processor. All browser tabs share the same message storage, so a tab that
    refreshes in the background could otherwise consume a message meant for another tab.
    """
    is_background = request.method == "GET" and any(
        name in request.headers for name in (DIALOG_HEADER, REFRESH_HEADER, "HX-Request")
    )
    return {"messages": () if is_background else get_messages(request)}


class DialogRedirectMiddleware:
    """Changes the status of redirects to 204 if the request came from a dialog.

    The Location header is kept. The dialog's JavaScript needs that header, and `fetch` doesn't expose it for a real
    redirect.
    """

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        if DIALOG_HEADER in request.headers and isinstance(response, HttpResponseRedirectBase):
            response.status_code = HTTPStatus.NO_CONTENT
        return response
