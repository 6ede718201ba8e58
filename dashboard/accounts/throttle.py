"""Throttles sign-in attempts with django-axes.

After AXES_FAILURE_LIMIT failures for one username from one IP address, that combination is locked out. Attempts during
a lockout don't extend it.

An IP address is never blocked entirely, because many users can share it. Instead, an address with ADDRESS_FACTOR *
AXES_FAILURE_LIMIT failures in total gets only two attempts per username.
"""

import math
from datetime import datetime, timedelta
from typing import Any

from axes.handlers.database import AxesDatabaseHandler
from axes.helpers import get_cool_off
from axes.models import AccessAttempt
from django.conf import settings
from django.db.models import Max, Sum
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render

from brokers.core import clock
from dashboard.accounts.request_info import get_client_ip_address

ADDRESS_FACTOR = 5
# Each failure is multiplied by this factor if its IP address has many failures.
_STRICTER = 4


class ThrottleHandler(AxesDatabaseHandler):
    """The django-axes database handler, with a stricter limit for IP addresses that try many usernames."""

    def get_failures(self, request: HttpRequest, credentials: dict[str, Any] | None = None) -> int:
        """Return the number of failed sign-ins for this username and IP address.

        If the address has many failures across all usernames, the number is inflated so that the lockout starts sooner.
        """
        of_name = int(super().get_failures(request, credentials))
        since = clock.now() - get_lockout_duration()
        attempts = AccessAttempt.objects.filter(ip_address=get_client_ip_address(request), attempt_time__gte=since)
        of_address = attempts.aggregate(total=Sum("failures_since_start"))["total"] or 0
        return of_name * (_STRICTER if of_address >= settings.AXES_FAILURE_LIMIT * ADDRESS_FACTOR else 1)


def get_lockout_duration() -> timedelta:
    """Return how long a sign-in lockout lasts, measured from the failed attempt that triggered it."""
    return get_cool_off() or timedelta(0)


def render_lockout_page(request: HttpRequest, *_: Any) -> HttpResponse:
    """Return a 429 page that shows how long the sign-in lockout lasts.

    django-axes calls this function. Its synchronous and asynchronous middleware pass different arguments after
    `request`, so those are ignored.
    """
    name = request.POST.get("username", "")
    seconds = max(0, math.ceil((_get_lockout_end(request, name) - clock.now()).total_seconds()))
    answer = render(request, "accounts/locked_out.html", {"wait": format_wait_time(seconds)}, status=429)
    answer.headers["Retry-After"] = str(seconds)
    answer.headers["Cache-Control"] = "no-store"
    return answer


def format_wait_time(seconds: int) -> str:
    """Format a waiting time in whole minutes, rounded up (`14 min`), or in seconds if under a minute (`40 s`)."""
    return f"{seconds} s" if seconds < 60 else f"{math.ceil(seconds / 60)} min"


def _get_lockout_end(request: HttpRequest, name: str) -> datetime:
    rows = AccessAttempt.objects.filter(ip_address=get_client_ip_address(request), username=name)
    newest: datetime | None = rows.aggregate(at=Max("attempt_time"))["at"]
    return (newest or clock.now()) + get_lockout_duration()
