"""Decides who can view and edit an alert rule, and which notification channels they can select.

A rule selects brokers and vhosts by glob patterns, and the user needs a role on everything that these patterns could
match. A user with limited access must therefore enter an exact broker name. For the vhost, they can enter either an
exact name or the pattern on which their role was granted.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from django.http import Http404

from brokers.alerts.models import Channel, Rule
from brokers.core.text.formats import format_display_name
from brokers.core.units.patterns import escape_glob, unescape_glob
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.rights import Rights, Role

IN_VHOSTS = (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST)


@dataclass(frozen=True, slots=True)
class RuleAccess:
    """Checks one user's access to alert rules. Reuse an instance to check many rules."""

    rights: Rights
    # The brokers that the user sees, by name.
    brokers: Mapping[str, Broker]

    @classmethod
    def from_rights(cls, rights: Rights) -> RuleAccess:
        return cls(rights, {broker.name: broker for broker in Broker.objects.all() if rights.can_see_broker(broker.pk)})

    def has_role_on_broker_and_vhost(self, role: Role, broker_pattern: str, vhost_pattern: str) -> bool:
        """Return whether the user has `role` on every broker and vhost that the patterns can match."""
        if self.rights.has_role(role):
            return True
        broker = self.brokers.get(unescape_glob(broker_pattern))
        if broker is None:
            return False
        return self.rights.has_role(role, broker.pk, unescape_glob(vhost_pattern) or None) or any(
            scope.role >= role and (scope.broker_id, scope.vhost_pattern) == (broker.pk, vhost_pattern)
            for scope in self.rights.scopes
        )

    def has_role_on_rule(self, role: Role, rule: Rule) -> bool:
        """Return whether the user has `role` on every broker and vhost that the rule can match."""
        return self.has_role_on_broker_and_vhost(role, rule.broker, rule.vhost if rule.kind in IN_VHOSTS else "")

    def may_view(self, rule: Rule) -> bool:
        """Return whether the user can view, preview and backtest a rule."""
        return self.has_role_on_rule(Role.VIEWER, rule)

    def may_edit(self, rule: Rule) -> bool:
        """Return whether the user can edit, disable and delete a stored rule."""
        return self.rights.is_global_admin or (rule.self_service and self.has_role_on_rule(Role.OPERATOR, rule))

    def list_scopes_with_role(self, role: Role) -> list[tuple[str, str]]:
        """Return the (broker, vhost) patterns on which the user has `role` or a higher role."""
        names = {broker.pk: escape_glob(name) for name, broker in self.brokers.items()}
        scopes = (scope for scope in self.rights.scopes if scope.role >= role)
        return sorted({(names[one.broker_id], one.vhost_pattern) for one in scopes if one.broker_id in names})

    def describe_missing_role_for_rule(self, role: Role) -> str:
        """Return the error for a rule that exceeds the user's `role`. It never reveals hidden brokers or vhosts."""
        places = [
            f"vhost “{format_display_name(vhost)}” on “{format_display_name(broker)}”"
            if vhost
            else f"broker “{format_display_name(broker)}”"
            for broker, vhost in self.list_scopes_with_role(role)
        ]
        if not places:
            return f"This requires the {role.value} role. Ask an administrator for access."
        missing = "access" if role is Role.VIEWER else f"the {role.value} role"
        return f"Limit the rule to {' or '.join(places)}. You don't have {missing} anywhere else."


def is_rule_applicable(rule: Rule, broker: Broker | None, vhost: str) -> bool:
    """Return whether a rule can fire on a broker and vhost. None or "" skips the check of that argument."""
    return (broker is None or fnmatchcase(broker.name, rule.broker or "*")) and (
        not vhost or (rule.kind in IN_VHOSTS and fnmatchcase(vhost, rule.vhost or "*"))
    )


def may_create_rules(rights: Rights) -> bool:
    """Return whether the user may create alert rules, which requires the operator role on any broker or vhost."""
    return any(scope.role >= Role.OPERATOR for scope in rights.scopes)


def get_visible_rule_or_404(access: RuleAccess, rule_id: int) -> Rule:
    """Return a rule that the user can view. Raises Http404 if it is hidden or missing."""
    rule = Rule.objects.filter(pk=rule_id).first()
    if rule is None or not access.may_view(rule):
        raise Http404("This alert rule doesn't exist, or you don't have access to it.")
    return rule


def list_selectable_channels(rights: Rights, stored: Rule | None = None) -> list[Channel]:
    """Return the notification channels that the user can select for a rule.

    A user with limited access can select only the channels that their teams use, and the channels that the rule being
    edited (`stored`) already uses.
    """
    channels = list(Channel.objects.order_by("name"))
    if rights.has_role(Role.VIEWER):
        return channels
    routes: list[Team | Rule] = [*Team.objects.filter(memberships__user=rights.user_id), *([stored] if stored else [])]
    names = {name for route in routes for name in (*route.notify, *route.escalate_to)}
    return [channel for channel in channels if channel.name in names]
