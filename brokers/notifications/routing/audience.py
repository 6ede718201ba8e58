"""Finds the teams that a problem affects, and the routes to their channels."""

from collections.abc import Container, Iterable, Sequence
from functools import cached_property

from brokers.alerts.models import Channel, Rule
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.findings.codes import Code
from brokers.jobs.periodic.parts import run_part
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.notifications.routing.evidence import Evidence
from brokers.problems.grouping import Dependencies
from brokers.problems.problem import Problem
from brokers.registry.models import Broker
from brokers.status.summary import summarize_snapshot
from brokers.teams.models import Team
from brokers.teams.ownership import Owners
from brokers.teams.routing import NotificationRoute, ProblemRouter, choose_notification_channels

TEAMS_PART = "Affected team lookup"
# Programs act on the name of a rule or problem, so these channels get each of them separately.
AUTOMATED_CHANNELS = frozenset({"webhook", "alertmanager"})
# These stop every application on a broker.
_AFFECT_ALL_QUEUES = frozenset(
    {Code.UNREACHABLE, Code.PARTITION, Code.MEMORY_ALARM, Code.DISK_ALARM, Code.PUBLISHERS_BLOCKED}
)


class Audience:
    """Routes the evidence of one broker."""

    def __init__(self, snapshot: LatestSnapshot | None, owners: Owners, channels: Sequence[Channel]) -> None:
        self.owners, self.dependencies = owners, Dependencies(snapshot)
        self.automated = {channel.pk for channel in channels if channel.kind in AUTOMATED_CHANNELS}
        self._channels = channels
        self._routes: dict[tuple[Rule | str, Team | None], NotificationRoute] = {}

    def list_routes(self, evidence: Evidence, notified: Iterable[int] = ()) -> list[NotificationRoute]:
        """Return a route for each affected team. If no team is known anymore, use the team IDs in `notified`."""
        problem, rule = evidence.problem, evidence.rule
        source = rule or evidence.severity
        is_shared = problem.fault.kind in {Kind.BROKER, Kind.NODE}
        if rule and (is_shared or not rule.notify_owners):
            return [self.get_route(source, None)]
        teams: list[Team | None] = []
        if self.owners.teams:
            teams = run_part(TEAMS_PART, problem.broker.pk, lambda: self._list_teams(problem), default=[problem.team])
        if not any(teams):
            teams = [self.owners.teams[pk] for pk in notified if pk in self.owners.teams] or [None]
        if is_shared:
            teams = [None, *teams] if any(teams) else self.list_cluster_teams(problem.broker, evidence.severity)
        routes = [self.get_route(source, team) for team in dict.fromkeys(teams)]
        if problem.finding and problem.finding.caused_by:
            routes.append(self._problem_router.choose_member_channels(evidence.severity, problem.finding.caused_by))
        return routes

    def get_route(self, source: Rule | str, team: Team | None) -> NotificationRoute:
        """Return a team's route for a rule, or for detected problems of the severity `source`."""
        key = source, team
        if (route := self._routes.get(key)) is None:
            if isinstance(source, Rule):
                route = choose_notification_channels(source, team, self._channels)
            else:
                route = self._problem_router.choose_channels(source, team)
            self._routes[key] = route
        return route

    def list_queue_teams(self, broker: Broker, vhost: str, name: str, owner: Team | None) -> list[Team | None]:
        """Return a queue's owner, and the owners of the queues whose dead letters are arriving in it."""
        if (vhost, name) in self._growing_queues and (sources := self._dead_letter_sources.get((vhost, name))):
            teams = [team or owner for team in self._list_owners(broker, sources)]
            return [*teams, owner] if owner else teams
        return [owner]

    def list_cluster_teams(self, broker: Broker, severity: str) -> list[Team | None]:
        """Return who gets a detected problem of a node or a broker that affects no team in particular."""
        if not self.owners.teams or self.get_route(severity, None).channels:
            return [None]
        return [None, *self._list_owners(broker, self.dependencies.nodes_by_queue)]

    def list_affected_queues(self, problem: Problem) -> Sequence[tuple[str, str]]:
        """Return the vhost and name of each queue that a problem of another object affects."""
        fault = problem.fault
        if fault.code == Code.NODE_DOWN:
            return [queue for queue, nodes in self.dependencies.nodes_by_queue.items() if fault.name in nodes]
        return problem.queues

    def _list_teams(self, problem: Problem) -> list[Team | None]:
        fault = problem.fault
        if problem.failed_health_check in _AFFECT_ALL_QUEUES:
            return self._list_owners(problem.broker, self.dependencies.nodes_by_queue)
        if fault.kind != Kind.QUEUE:
            teams = self._list_owners(problem.broker, self.list_affected_queues(problem))
            return teams if any(teams) else [problem.team]
        if fault.is_failure_group:
            return [problem.team]
        return self.list_queue_teams(problem.broker, fault.vhost, fault.name, problem.team)

    def _list_owners(self, broker: Broker, queues: Iterable[tuple[str, str]]) -> list[Team | None]:
        return list(dict.fromkeys(self.owners.get_team(broker, *queue) for queue in queues))

    @cached_property
    def _problem_router(self) -> ProblemRouter:
        return ProblemRouter(self._channels)

    @cached_property
    def _growing_queues(self) -> Container[tuple[str, str]]:
        snapshot = self.dependencies.snapshot
        return summarize_snapshot(snapshot).growing_dead_letter_queues if snapshot else ()

    @cached_property
    def _dead_letter_sources(self) -> dict[tuple[str, str], list[tuple[str, str]]]:
        """The queues whose messages recently arrived in each dead-letter queue."""
        snapshot = self.dependencies.snapshot
        if snapshot is None or not (sources := analyze_snapshot(snapshot).dead_letter_sources):
            return {}
        names = {queue.slot: (queue.vhost, queue.name) for queue in snapshot.table(Kind.QUEUE).objects}
        return {names[slot]: [names[source] for source in own] for slot, own in sources.items()}
