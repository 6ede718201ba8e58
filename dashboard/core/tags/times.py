"""Filters `clock`, `time_of_day`, `full_time`, `ago` and `from_ms`, which use `brokers.core.text.formats`."""

import datetime as dt
from collections.abc import Callable

from django import template
from django.utils import timezone

from brokers.core import clock
from brokers.core.text import formats

register = template.Library()


def _make_datetime_filter(shape: Callable[[int | None], str]) -> Callable[[dt.datetime | None], str]:
    return lambda at: shape(round(at.timestamp() * 1000) if at else None)


register.filter("clock", _make_datetime_filter(formats.format_time_with_seconds))
register.filter("time_of_day", _make_datetime_filter(formats.format_time_of_day))
register.filter("full_time", _make_datetime_filter(formats.format_full_time))


@register.filter
def from_ms(at_ms: int | None) -> dt.datetime | None:
    """Convert Unix milliseconds to a time in the user's zone."""
    return formats.to_datetime(at_ms, timezone.get_current_timezone())


@register.filter
def ago(at: dt.datetime) -> str:
    """Return how long ago a time was, using a single unit, as in `43 min ago`."""
    seconds = (clock.now() - at).total_seconds()
    unit = next((size for size in (3600, 60) if seconds >= size), 1)
    return f"{formats.format_duration(seconds // unit * unit)} ago" if seconds >= 0 else ""
