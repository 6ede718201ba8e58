"""The recommended broker permissions, for the broker form."""

from __future__ import annotations

from django import template

from brokers.rabbitmq.permission_levels import LEVELS, Level

register = template.Library()


@register.simple_tag
def permission_levels() -> tuple[Level, ...]:
    """Return the levels, lowest first."""
    return LEVELS
