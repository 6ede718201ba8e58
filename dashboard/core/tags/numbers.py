"""Filters that format numbers, such as `2,006` and `4.6/s`."""

import math

from django import template

from brokers.core.text import formats

register = template.Library()


@register.filter
def count(value: float | None) -> str:
    """Format a number with thousands separators, or as a dash if it is unknown."""
    return formats.UNKNOWN if value is None else formats.format_count(value)


@register.filter
def per_second(value: float) -> str:
    return formats.UNKNOWN if math.isnan(value) else formats.format_per_second(value)
