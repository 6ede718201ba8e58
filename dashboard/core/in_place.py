"""Server-side support for dialogs, background refreshes and navigation in place (static/js/core/)."""

from collections.abc import Callable
from hashlib import sha256
from http import HTTPStatus
from typing import Final

from django.conf import settings
from django.contrib.messages import get_messages
from django.contrib.staticfiles.storage import staticfiles_storage
from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase, HttpResponseRedirectBase
from django.utils import timezone

from dashboard.core.responses import sanitize_local_path
from dashboard.core.version import get_version

# Sent with a dialog's requests: the URL of the page behind the dialog.
DIALOG_HEADER: Final = "Warren-Dialog"
# Sent when a live page refreshes itself.
REFRESH_HEADER: Final = "Warren-Refresh"
# Sent when a tab opens a page in place: the tab's `compute_page_context`.
NAVIGATION_HEADER: Final = "Warren-Navigation"
# Also sent if the user hasn't clicked yet.
PREFETCH_HEADER: Final = "Warren-Prefetch"


def get_dialog_parent_url(request: HttpRequest) -> str:
    """Return the URL of the page behind the dialog that sent the request, or "" if no dialog did."""
    return sanitize_local_path(request.headers.get(DIALOG_HEADER, ""))


def build_refresh_response() -> HttpResponse:
    """Answer an htmx request whose whole page is outdated. The page refreshes, and keeps the user's input."""
    return HttpResponse(status=HTTPStatus.NO_CONTENT, headers={"HX-Trigger": "warren:refresh"})


def messages(request: HttpRequest) -> dict[str, object]:
    """Add flash messages to the template context, except for GET requests that JavaScript sends in the background.

    This replaces Django's `messages` context processor. All browser tabs share the same message storage, so a tab that
    refreshes in the background could otherwise consume a message meant for another tab.
    """
    is_background = request.method == "GET" and any(
        name in request.headers for name in (DIALOG_HEADER, REFRESH_HEADER, PREFETCH_HEADER, "HX-Request")
    )
    return {"messages": () if is_background else get_messages(request)}


def compute_page_context(request: HttpRequest) -> str:
    """Return a digest of what a tab's scripts and socket depend on: Warren's version, the session and the time zone."""
    parts = (
        get_version(),
        getattr(staticfiles_storage, "manifest_hash", ""),
        request.COOKIES.get(settings.SESSION_COOKIE_NAME),
        timezone.get_current_timezone_name(),
    )
    return sha256(repr(parts).encode()).hexdigest()[:16]


def page_context(request: HttpRequest) -> dict[str, object]:
    return {"page_context": lambda: compute_page_context(request)}


def allow_prefetch[View: Callable[..., HttpResponseBase]](view: View) -> View:
    """Let browsers request a page before the click. The view must not read messages or write an audit entry."""
    view.allows_prefetch = True  # type: ignore[attr-defined]
    return view


class InPlaceMiddleware:
    """Answers 204 if a script can't show the response in place.

    A redirect keeps its Location header, which `fetch` doesn't expose for a real redirect. Without that header, 204
    means that the browser has to load the URL itself. The view hasn't run then, so it doesn't run twice.
    """

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        is_in_place = DIALOG_HEADER in request.headers or NAVIGATION_HEADER in request.headers
        if is_in_place and isinstance(response, HttpResponseRedirectBase):
            response.status_code = HTTPStatus.NO_CONTENT
        return response

    def process_view(self, request: HttpRequest, view: object, *_arguments: object) -> HttpResponse | None:
        if NAVIGATION_HEADER not in request.headers or _can_show_in_place(request, view):
            return None
        return HttpResponse(status=HTTPStatus.NO_CONTENT)


def _can_show_in_place(request: HttpRequest, view: object) -> bool:
    if PREFETCH_HEADER in request.headers and not hasattr(view, "allows_prefetch"):
        return False
    is_page = request.resolver_match is not None and request.resolver_match.namespace == "pages"
    return is_page and request.headers[NAVIGATION_HEADER] == compute_page_context(request)
