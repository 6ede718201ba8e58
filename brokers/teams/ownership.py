"""Looks up the owner, runbook and description of queues without a database query for each queue."""

import re
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial

from brokers.core.by_broker import BrokerCache
from brokers.core.object_cache import cache_per_object
from brokers.core.versions import Version, cache_until_changed
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.work_queues import WorkQueueLookup
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker
from brokers.teams.models import Membership, QueueProfile, Team
from brokers.teams.patterns import PatternMatcher, QueuePattern, list_queue_patterns


class OwnedBy(StrEnum):
    """The reason a team owns a queue."""

    ASSIGNMENT = "assignment"
    PATTERN = "pattern"
    SOURCE_QUEUES = "source_queues"


@dataclass(frozen=True, slots=True)
class Ownership:
    """`runbook` is the queue's own, or else the team's. Don't modify `team`, which is cached and shared."""

    team: Team | None = None
    owned_by: OwnedBy | None = None
    runbook: str = ""
    description: str = ""


NO_OWNER = Ownership()


@dataclass(frozen=True, slots=True)
class _OwnershipData:
    version: object
    teams: dict[int, Team]
    patterns: list[QueuePattern]
    profiles: dict[tuple[int, str, str], QueueProfile]
    matchers: dict[str, PatternMatcher] = field(default_factory=dict)


class Owners:
    """Looks up owners in preloaded data. The caller must check that the user may see the queue."""

    def __init__(self, stored: _OwnershipData) -> None:
        self._stored = stored
        self._work_queues = WorkQueueLookup()
        self._dead_letter_queues: dict[int, dict[tuple[str, str], bytes]] = {}

    @property
    def teams(self) -> dict[int, Team]:
        """All teams by ID, in name order."""
        return self._stored.teams

    @property
    def version(self) -> object:
        """A value that changes whenever a team or a queue profile changes."""
        return self._stored.version

    def get_queue_ownership(self, broker: Broker, vhost: str, name: str) -> Ownership:
        """For a dead-lettered message, pass the queue in which the message failed."""
        team, owned_by = self._find_owning_team(broker, vhost, name)
        profile = self._stored.profiles.get((broker.pk, vhost, name))
        if profile is None:
            return Ownership(team, owned_by, team.runbook) if team else NO_OWNER
        return Ownership(team, owned_by, profile.runbook or (team.runbook if team else ""), profile.description)

    def get_failure_ownership(self, broker: Broker, vhost: str, queue: str, source_queue: str) -> Ownership:
        """Return the owner of the queue in which messages failed, or else the owner of their dead-letter `queue`."""
        source = self.get_queue_ownership(broker, vhost, source_queue) if source_queue else NO_OWNER
        return source if source.team or source.runbook else self.get_queue_ownership(broker, vhost, queue)

    def get_team(self, broker: Broker, vhost: str, name: str) -> Team | None:
        return self._find_owning_team(broker, vhost, name)[0]

    def get_team_with_access(self, broker: Broker, vhost: str, name: str) -> Team | None:
        """Return the team whose roles cover a queue.

        Source queues don't prove that a dead-letter queue isn't shared: a source can be gone, and applications publish
        to error queues. So they count only for a queue that no pattern covers, and that is named after one of them.
        """
        team, _ = self._find_team_by_assignment_or_pattern(broker, vhost, name)
        if team or not any(_is_named_after(name, source) for source in self._list_sources(broker, vhost, name)):
            return team
        return self.get_team(broker, vhost, name)

    def get_team_ignoring_manual_assignment(self, broker: Broker, vhost: str, name: str) -> Team | None:
        profiles = {key: one for key, one in self._stored.profiles.items() if key != (broker.pk, vhost, name)}
        return Owners(replace(self._stored, profiles=profiles)).get_team(broker, vhost, name)

    def get_vhost_ownership(self, broker: Broker, vhost: str) -> Ownership:
        """A team owns a vhost and its exchanges if one of its patterns matches every queue name in that vhost."""
        pattern = self._get_matcher(broker).match_vhost(vhost)
        team = self.teams[pattern.team_id] if pattern else None
        return Ownership(team, OwnedBy.PATTERN, team.runbook) if team else NO_OWNER

    def get_object_ownership(self, broker: Broker, kind: str, vhost: str, name: str) -> Ownership:
        """Return the owner of a queue, exchange or vhost. Nodes and brokers have no owner."""
        if kind == Kind.QUEUE:
            return self.get_queue_ownership(broker, vhost, name)
        if kind in {Kind.EXCHANGE, Kind.VHOST}:
            return self.get_vhost_ownership(broker, name if kind == Kind.VHOST else vhost)
        return NO_OWNER

    def _find_owning_team(self, broker: Broker, vhost: str, name: str) -> tuple[Team | None, OwnedBy | None]:
        if not self.teams:
            return None, None
        team, pattern = self._find_team_by_assignment_or_pattern(broker, vhost, name)
        owned_by = (OwnedBy.PATTERN if pattern else OwnedBy.ASSIGNMENT) if team else None
        is_exact = pattern.is_exact if pattern else team is not None
        inherited = None if is_exact else self._find_owner_of_dead_letter_sources(broker, vhost, name)
        return (inherited, OwnedBy.SOURCE_QUEUES) if inherited and inherited is not team else (team, owned_by)

    def _find_team_by_assignment_or_pattern(
        self, broker: Broker, vhost: str, name: str
    ) -> tuple[Team | None, QueuePattern | None]:
        profile = self._stored.profiles.get((broker.pk, vhost, name))
        if profile is not None and profile.team_id in self.teams:
            return self.teams[profile.team_id], None
        is_work_queue = partial(self._work_queues.is_work_queue, broker.pk, vhost, name)
        pattern = self._get_matcher(broker).match(vhost, name, is_work_queue)
        return (self.teams[pattern.team_id] if pattern else None), pattern

    def _find_owner_of_dead_letter_sources(self, broker: Broker, vhost: str, name: str) -> Team | None:
        """Return the team that owns every queue that dead-letters into the given queue, unless it leaves that out."""
        teams = set()
        for source in self._list_sources(broker, vhost, name):
            team, pattern = self._find_team_by_assignment_or_pattern(broker, vhost, source)
            is_left_out = pattern and (pattern.limits.work_queues_only or not pattern.limits.matches_name(name))
            teams.add(None if is_left_out else team)
        return teams.pop() if len(teams) == 1 else None

    def _list_sources(self, broker: Broker, vhost: str, name: str) -> tuple[str, ...]:
        if broker.pk not in self._dead_letter_queues:
            snapshot = get_latest_snapshot(broker.pk)
            queues = snapshot.table(Kind.QUEUE).objects if snapshot else []
            self._dead_letter_queues[broker.pk] = {
                (queue.vhost, queue.name): queue.detail for queue in queues if b'"dead_letters_of"' in queue.detail
            }
        encoded = self._dead_letter_queues[broker.pk].get((vhost, name))
        return _list_dead_letter_source_queues(encoded) if encoded else ()

    def _get_matcher(self, broker: Broker) -> PatternMatcher:
        matchers = self._stored.matchers
        if broker.name not in matchers:
            matchers[broker.name] = PatternMatcher(self._stored.patterns, broker.name)
        return matchers[broker.name]


def _is_named_after(name: str, source: str) -> bool:
    """Return whether a name contains the source's as whole words, as `dlq.orders` and `orders_error` do."""
    return re.search(rf"(?<![^\W_]){re.escape(source)}(?![^\W_])", name) is not None


@cache_per_object
def _list_dead_letter_source_queues(encoded: bytes) -> tuple[str, ...]:
    """Return the source queues in a queue's JSON details, or none if the details list only some of them."""
    detail = decode_queue_detail(encoded)
    return detail.dead_letters_of if detail.dead_letter_sources <= len(detail.dead_letters_of) else ()


def load_owners() -> Owners:
    """Return an object for looking up queue owners. Its data is cached until a team or queue profile changes."""
    return Owners(_load_ownership_data())


@cache_until_changed(*(Version(model, "COUNT(*)", "SUM(version)") for model in (Team, QueueProfile)))
def _load_ownership_data() -> _OwnershipData:
    teams = {team.pk: team for team in sorted(Team.objects.all(), key=lambda team: team.name.casefold())}
    return _OwnershipData(
        object(),
        teams,
        list_queue_patterns(teams.values()),
        {(profile.broker_id, profile.vhost, profile.name): profile for profile in QueueProfile.objects.all()},
    )


_BROKER_NAME = Version(Broker, "name", where="id = %s")
_current: BrokerCache[tuple[object, Owners]] = BrokerCache()


def find_team_id(broker_id: int, vhost: str, queue: str) -> int | None:
    """Return the ID of the team whose roles cover a queue now. Permission checks call this for many queues."""
    owners = load_owners()
    snapshot = get_latest_snapshot(broker_id)
    version = owners.version, snapshot and snapshot.snapshot_id
    cached = _current.get(broker_id)
    if cached is None or cached[0] != version:
        cached = _current[broker_id] = version, owners
    name = _BROKER_NAME.read(broker_id)
    team = None if name is None else cached[1].get_team_with_access(Broker(pk=broker_id, name=name), vhost, queue)
    return team.pk if team else None


def get_user_team_ids(user_id: int | None) -> frozenset[int]:
    return frozenset(Membership.objects.filter(user_id=user_id or 0).values_list("team_id", flat=True))
