"""Shows times in each user's time zone, which the browser sends in the `tz` cookie."""

import zoneinfo
from collections.abc import Callable

from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.utils import timezone


class TimeZoneMiddleware:
    """Activates the time zone from the `tz` cookie, or UTC if the cookie is missing or invalid."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        timezone.activate(parse_time_zone(request.COOKIES.get("tz", "")))
        return self.get_response(request)


def parse_time_zone(name: str) -> zoneinfo.ZoneInfo:
    """Return the IANA time zone with this name, or UTC if the name is invalid."""
    try:
        return zoneinfo.ZoneInfo(name) if name else zoneinfo.ZoneInfo("UTC")
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        return zoneinfo.ZoneInfo("UTC")
