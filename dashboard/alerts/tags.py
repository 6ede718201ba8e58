"""Template tags that point out gaps in the notification settings."""

from __future__ import annotations

from django import template

from brokers.notifications.channels.services import has_problem_notifications
from dashboard.accounts.rights import get_request_rights

register = template.Library()


@register.inclusion_tag("alerts/problem_opt_in.html", takes_context=True)
def problem_opt_in(context: template.Context) -> dict[str, object]:
    """Show administrators a button that enables problem notifications, if no channel gets them."""
    is_admin = get_request_rights(context["request"]).is_global_admin
    return {"is_offered": is_admin and not has_problem_notifications()}
