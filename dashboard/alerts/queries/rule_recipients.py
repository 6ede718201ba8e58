"""Finds who gets the problems of alert rules and of built-in detection, given today's queues and owners."""

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache

from brokers.alerts.models import Channel, Rule
from brokers.alerts.rules.selection import RuleScope, build_scope, build_scope_matcher
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.core.units.patterns import unescape_glob
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject
from brokers.teams.models import Team
from dashboard.accounts.rule_access import IN_VHOSTS, RuleAccess
from dashboard.alerts.queries.recipients import RecipientReader, Recipients

# The number of objects whose problems go to each combination of teams. None stands for no team.
_Owners = Counter[tuple[Team | None, ...]]
_UNOWNED: _Owners = Counter([(None,)])


@dataclass(frozen=True, slots=True)
class BuiltInRule:
    """A family of problems that Warren detects without a rule, and routes in the same way."""

    name: str
    watches: str
    examples: str
    recipients: Recipients


class RuleRecipients(RecipientReader):
    """The caller must check that the user may view each rule, and so everything that the rule matches."""

    def __init__(self, access: RuleAccess, unsaved: Sequence[Channel] = ()) -> None:
        super().__init__(access.rights, unsaved)
        self.access = access
        self._brokers = list(access.brokers.values())
        self._get_objects = cache(self._group_objects)
        self._get_owners = cache(self._count_owners_in_scope)

    def describe_rule(self, rule: Rule) -> Recipients:
        if not (rule.notify_owners and self.owners.teams and rule.kind in IN_VHOSTS):
            return self._describe(rule, _UNOWNED)
        scope = build_scope(rule)
        if rule.sum:
            return self._describe(rule, self._count_owners_of_sums(scope), Kind.BROKER)
        return self._describe(rule, self._get_owners(scope), scope.kind)

    def list_built_in_rules(self, broker: Broker | None, vhost: str) -> list[BuiltInRule]:
        """Return the rows for the selected broker and vhost, within the user's grants."""
        queues: _Owners = Counter()
        clusters: dict[str, _Owners] = defaultdict(Counter)
        for one in [broker] if broker else self._brokers:
            queues += self._count_visible_queues(one, vhost)
            for severity in (Severity.WARNING, Severity.CRITICAL):
                clusters[severity][tuple(self.get_audience(one.pk).list_cluster_teams(one, severity))] += 1
        return [
            BuiltInRule(
                "Queues",
                "all queues",
                "No consumers, stalled, falling behind, failing, full, down, lost messages",
                self._describe_detection(lambda _: queues, Kind.QUEUE),
            ),
            BuiltInRule(
                "Routing and clients",
                "all vhosts",
                "Unroutable messages, leaks, limits, shovels, refused access",
                self._describe_detection(lambda _: Counter(), Kind.VHOST),
            ),
            BuiltInRule(
                "Nodes and brokers",
                "all brokers",
                "Down, partition, memory, disk, certificates. Outages also go to the affected teams",
                self._describe_detection(lambda severity: clusters[severity] or _UNOWNED, Kind.BROKER),
            ),
        ]

    def _describe_detection(self, get_owners: Callable[[str], _Owners], kind: Kind) -> Recipients:
        warning = self._describe(Severity.WARNING, get_owners(Severity.WARNING), kind)
        critical = self._describe(Severity.CRITICAL, get_owners(Severity.CRITICAL), kind)
        added = tuple(label for label in critical.channels if label not in warning.channels)
        return replace(warning, critical=added, escalation=critical.escalation)

    def _describe(self, source: Rule | str, owners: _Owners, kind: Kind = Kind.QUEUE) -> Recipients:
        if not owners:
            return self._describe_unknown_owner(source)
        audience = self.get_audience()
        routes = {team: audience.get_route(source, team) for teams in owners for team in teams}
        unrouted = sum(count for teams, count in owners.items() if not any(routes[team].channels for team in teams))
        return self.describe_routes(routes.values(), format_quantity(unrouted, kind) if unrouted else "")

    def _describe_unknown_owner(self, source: Rule | str) -> Recipients:
        unowned = self._describe(source, _UNOWNED)
        routes = (self.get_audience().get_route(source, team) for team in self.owners.teams.values())
        if not any(route.team and route.channels for route in routes):
            return unowned
        others = list(unowned.channels)
        is_named = isinstance(source, Rule) and any(channel.name in source.notify for channel in self.channels)
        if others and not is_named:
            others[0] = f"else {others[0]}"
        return replace(unowned, channels=("the owning team", *others), unrouted="" if others else "the rest")

    def _count_owners_of_sums(self, scope: RuleScope) -> _Owners:
        """A sum is a problem of its vhost, or of its broker if it spans vhosts."""
        if not (vhost := unescape_glob(scope.vhost)):
            return _UNOWNED
        brokers = (broker for broker in self._brokers if scope.matches_broker(broker.name))
        return Counter((self.owners.get_vhost_ownership(broker, vhost).team,) for broker in brokers)

    def _count_owners_in_scope(self, scope: RuleScope) -> _Owners:
        is_selected = build_scope_matcher(scope)
        owners: _Owners = Counter()
        for broker in self._brokers:
            if scope.matches_broker(broker.name):
                owners += self._count_owners(broker, scope.kind, is_selected)
        return owners

    def _count_visible_queues(self, broker: Broker, vhost: str) -> _Owners:
        is_visible = cache(self.rights.build_vhost_predicate_for_role(broker.pk))
        return self._count_owners(broker, Kind.QUEUE, lambda one: vhost in {"", one.vhost} and is_visible(one.vhost))

    def _count_owners(self, broker: Broker, kind: Kind, is_selected: Callable[[KnownObject], bool]) -> _Owners:
        groups = self._get_objects(broker, kind)
        return Counter({teams: sum(map(is_selected, objects)) for teams, objects in groups.items()})

    def _group_objects(self, broker: Broker, kind: Kind) -> dict[tuple[Team | None, ...], list[KnownObject]]:
        audience = self.get_audience(broker.pk)
        snapshot = audience.dependencies.snapshot
        groups: dict[tuple[Team | None, ...], list[KnownObject]] = defaultdict(list)
        for one in snapshot.table(kind).objects if snapshot else ():
            if kind is Kind.QUEUE:
                owner = self.owners.get_team(broker, one.vhost, one.name)
                teams = audience.list_queue_teams(broker, one.vhost, one.name, owner)
            else:
                teams = [self.owners.get_object_ownership(broker, kind, one.vhost, one.name).team]
            groups[tuple(teams)].append(one)
        return groups
