"""Template tags for displaying the problems that Warren has detected."""

import datetime as dt
from typing import Any

from django import template
from django.utils import timezone

from brokers.core import clock
from brokers.core.text import formats
from dashboard.accounts.rights import get_request_rights
from dashboard.problems.queries.open_problems import list_problems_for_object
from dashboard.problems.queries.rows import build_problem_rows

register = template.Library()


@register.inclusion_tag("problems/of_object.html", takes_context=True)
def problems_of(context: template.Context, broker_id: int, kind: str, name: str, vhost: str = "") -> dict[str, Any]:
    request, now_ms = context["request"], clock.now_ms()
    problems = list_problems_for_object(get_request_rights(request), broker_id, kind, vhost, name, now_ms)
    rows = build_problem_rows(
        get_request_rights(request), problems.facts, [(problem,) for problem in problems.all], now_ms
    )
    return {"rows": rows, "request": request, "csrf_token": context.get("csrf_token"), "now_ms": now_ms}


@register.filter
def from_ms(at_ms: int | None) -> dt.datetime | None:
    """Convert Unix milliseconds to a datetime in the current time zone."""
    return formats.to_datetime(at_ms, timezone.get_current_timezone())
