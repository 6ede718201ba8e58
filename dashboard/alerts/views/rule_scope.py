"""Applies the broker and vhost in the top bar to the alert rule editor."""

from copy import copy
from dataclasses import dataclass

from django.http import HttpRequest

from brokers.alerts.models import Rule
from brokers.core.text.formats import format_display_name
from brokers.core.units.patterns import escape_glob
from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import RuleAccess, is_rule_applicable
from dashboard.common.links.menu_pages import ALERT_RULES
from dashboard.common.scope import Scope, get_remembered_scope, restrict_scope_to_user_access


@dataclass(frozen=True, slots=True)
class EditorScope:
    """The selected broker and vhost. None and "" mean all."""

    broker: Broker | None = None
    vhost: str = ""

    @classmethod
    def from_request(cls, request: HttpRequest, access: RuleAccess, rule: Rule | None = None) -> EditorScope:
        """Return the scope in the top bar, widened as far as needed to include `rule`."""
        if (remembered := get_remembered_scope(request)) is None:
            return cls()
        brokers = {broker.pk: broker for broker in access.brokers.values()}
        scope = restrict_scope_to_user_access(remembered, access.rights, brokers)
        # The only broker is selected automatically, and a new rule should also cover the next one.
        is_automatic = len(brokers) == 1 and not scope.vhost and access.rights.has_role(Role.OPERATOR)
        broker = None if is_automatic else brokers.get(scope.broker_id or 0)
        for vhost in (scope.vhost, ""):
            if rule is None or is_rule_applicable(rule, broker, vhost):
                return cls(broker, vhost)
        return cls()

    @property
    def patterns(self) -> tuple[str, str]:
        """The broker and vhost patterns that match exactly this scope."""
        return escape_glob(self.broker.name) if self.broker else "", escape_glob(self.vhost)

    @property
    def list_url(self) -> str:
        return ALERT_RULES.build_url(Scope(self.broker.pk if self.broker else None, self.vhost))

    @property
    def label(self) -> str:
        """Text such as `shop-prod / orders`."""
        names = self.broker.name if self.broker else "", self.vhost
        return " / ".join(format_display_name(name) for name in names if name)

    def narrow(self, rule: Rule) -> Rule:
        """Return a copy of a rule that covers only this scope."""
        narrowed, (broker, vhost) = copy(rule), self.patterns
        narrowed.broker, narrowed.vhost = broker or rule.broker, vhost or rule.vhost
        return narrowed
