"""Formats grants for display."""

from collections.abc import Iterable

from django.utils.text import get_text_list

from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import Grant, Permission, Role

_VERBS = {Permission.PEEK: "peek at", Permission.REPLAY: "replay", Permission.PURGE: "purge"}


def describe_scope(broker_name: str | None, vhost_pattern: str) -> str:
    """Describe a scope, such as `all brokers`, `shop-prod-eu` or `shop-prod-eu, vhosts tenant-*`."""
    if broker_name is None:
        return "all brokers"
    return f"{broker_name}, vhosts {vhost_pattern}" if vhost_pattern else broker_name


def describe_role(
    role: Role,
    broker: Broker | None,
    vhost_pattern: str = "",
    permissions: Iterable[Permission] = (),
    team: Team | None = None,
) -> str:
    """Describe a role, such as `operator on shop, vhosts tenant-* (can peek at and replay messages)`."""
    title = f"{role.value} of team {team.name}’s queues" if team else role.value
    words = f"{title} on {describe_scope(broker.name if broker else None, vhost_pattern)}"
    on = frozenset(permissions) if role == Role.OPERATOR else frozenset()
    verbs = [verb for permission, verb in _VERBS.items() if permission in on]
    may = [f"{get_text_list(verbs, 'and')} messages"] if verbs else []
    may += ["close connections"] if Permission.CLOSE in on else []
    may += ["reveal masked data"] if Permission.REVEAL in on else []
    return f"{words} (can {', and '.join(may)})" if may else words


def describe_grant(grant: Grant) -> str:
    """Describe a grant's role and scope. Use `select_related("broker", "team")` to avoid an extra query."""
    return describe_role(Role(grant.role), grant.broker, grant.vhost_pattern, grant.extra_permissions, grant.team)


def describe_invalid_team_limit(role: str | None, permissions: Iterable[str]) -> str:
    """Return why a grant can't be limited to a team, or an empty string."""
    if role != Role.OPERATOR:
        return "Only the operator role can be limited to a team’s queues."
    if Permission.CLOSE in permissions:
        return "A role that is limited to a team can’t close connections, because they have no owner."
    return ""
