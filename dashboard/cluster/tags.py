"""The recommended broker permissions, for the broker form."""

from django import template

from brokers.rabbitmq.connect.permission_levels import LEVELS, PermissionLevel

register = template.Library()


@register.simple_tag
def permission_levels() -> tuple[PermissionLevel, ...]:
    """Return the recommended RabbitMQ permission levels, from least to most privileged."""
    return LEVELS
