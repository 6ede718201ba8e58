"""Shows the usage of limits on the pages of vhosts, users and nodes."""

from typing import Any

from django import template

from dashboard.accounts.rights import get_request_rights
from dashboard.cluster.queries.limits import LimitRow, list_limits

register = template.Library()
_MAX_ROWS = 50


@register.inclusion_tag("cluster/limits.html", takes_context=True)
def limits_card(context: template.Context, broker_id: int, scope: str = "", name: str = "") -> dict[str, Any]:
    """Render the limits of a broker or of one object. An object without limits has no card."""
    limits = list_limits(get_request_rights(context["request"]), broker_id, scope, name)
    return {"limits": limits, "rows": limits.rows[:_MAX_ROWS], "more": len(limits.rows[_MAX_ROWS:]), "scope": scope}


@register.simple_tag(takes_context=True)
def vhost_limits(context: template.Context, broker_id: int) -> list[LimitRow]:
    return list_limits(get_request_rights(context["request"]), broker_id, "vhost").rows


@register.filter
def of_vhost(rows: list[LimitRow], vhost: str) -> list[LimitRow]:
    return [row for row in rows if row.key.name == vhost]
