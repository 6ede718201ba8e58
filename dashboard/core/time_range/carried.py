"""Carries the time range from page to page.

Each browser tab remembers its range and adds it to links and forms (static/js/core/carried_range.js). A script can't
change a redirect, so the tab also puts its range in a short-lived cookie whenever the user follows a link or submits a
form.
"""

import re
from collections.abc import Callable
from functools import cache
from urllib.parse import parse_qsl, urlencode, urlsplit

from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.urls import get_resolver, reverse

from dashboard.core.in_place import DIALOG_HEADER
from dashboard.core.time_range.window import RANGE_PARAMS

COOKIE = "warren_range"
# The URL names of the pages that share the range. On other pages, `from` and `to` can mean something else, such as a
# stream offset. The audit log and the access history are left out so that they always open with every entry.
RANGE_PAGES = (
    "fleet",
    "broker",
    "queue",
    "queue_activity",
    "exchange",
    "cluster",
    "charts",
    "dashboard",
    "timeline",
    "broker_timeline",
)


@cache
def get_range_pages_pattern() -> str:
    """Return a regular expression, valid in Python and JavaScript, for the paths of the pages that share the range."""
    routes = get_resolver().namespace_dict["pages"][1].reverse_dict
    paths = "|".join(route[1].removesuffix(r"\Z") for name in RANGE_PAGES for route in routes.getlist(name))
    return f"^{re.escape(reverse('pages:fleet'))}({re.sub(r'[?]P<[a-z_]+>', '', paths)})$"


class CarriedRangeMiddleware:
    """Adds the tab's time range to a redirect that has none."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response, cookie = self.get_response(request), request.COOKIES.get(COOKIE)
        # dialogs.js follows redirects itself.
        return _add_range(response, cookie) if cookie and DIALOG_HEADER not in request.headers else response


def _add_range(response: HttpResponseBase, cookie: str) -> HttpResponseBase:
    carried = urlencode([(name, value) for name, value in parse_qsl(cookie) if name in RANGE_PARAMS])
    for header in ("Location", "HX-Redirect"):
        url = urlsplit(response.get(header, ""))
        has_range = any(name in RANGE_PARAMS for name, _ in parse_qsl(url.query))
        if carried and not has_range and not url.netloc and re.match(get_range_pages_pattern(), url.path):
            response[header] = url._replace(query=f"{url.query}&{carried}".lstrip("&")).geturl()
    return response
