"""Suggests an owner for a queue based on the clients that consume from it."""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from brokers.registry.slots import ObjectName
from brokers.teams.models import Team

# Replicas of one service are named like `capture-worker-4` or `capture-worker-7d9f8b6c5-x2x4q`.
_REPLICA_SUFFIX = re.compile(r"(-[a-z0-9]{8,10}-[a-z0-9]{5}|[-_.#: ]+\d+)$")
_WORD = re.compile(r"[^\W_]+")


class MatchReason(StrEnum):
    """The reasons why a consumer can appear to belong to a team. The most reliable reason is listed first."""

    CLIENT = "client"
    NAME = "name"
    USER = "user"


@dataclass(frozen=True, slots=True, order=True)
class QueueConsumer:
    """A service that consumes from a queue. `client` has no replica suffix, so all its instances compare equal."""

    client: str
    user: str

    @classmethod
    def from_connection(cls, connection_name: str, user: str) -> QueueConsumer:
        return cls(_REPLICA_SUFFIX.sub("", connection_name), user)


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A suggested owner. `consumer` is the connection name or RabbitMQ user that links the queue to the team.

    `example` is a queue with the same consumer that the team already owns, if any.
    """

    team: Team
    evidence: MatchReason
    consumer: str
    example: str = ""


class OwnerSuggester:
    """Suggests a queue's owner based on its consumers. A consumer that matches several teams is ignored."""

    def __init__(
        self,
        consumers: Mapping[ObjectName, Iterable[QueueConsumer]],
        owners: Mapping[ObjectName, Team],
        teams: Iterable[Team],
    ) -> None:
        self._consumers = consumers
        self._team_words = [(team, words) for team in teams if (words := _split_words(team.name))]
        self._found: dict[tuple[MatchReason, str], dict[Team, str]] = defaultdict(dict)
        for queue, team in owners.items():
            for consumer in consumers.get(queue, ()):
                self._found[MatchReason.CLIENT, consumer.client].setdefault(team, queue.name)
                self._found[MatchReason.USER, consumer.user].setdefault(team, queue.name)

    def suggest_owner(self, queue: ObjectName) -> Suggestion | None:
        """Suggest a team based on a queue's consumers, or return None if no single team matches."""
        consumers = sorted(self._consumers.get(queue, ()))
        clients, users = [one.client for one in consumers], [one.user for one in consumers]
        for evidence, names in (
            (MatchReason.CLIENT, clients),
            (MatchReason.NAME, clients + users),
            (MatchReason.USER, users),
        ):
            candidates = {
                team: Suggestion(team, evidence, name, example)
                for name in filter(None, names)
                for team, example in self._find_matching_teams(evidence, name).items()
            }
            if len(candidates) == 1:
                return candidates.popitem()[1]
        return None

    def _find_matching_teams(self, evidence: MatchReason, name: str) -> dict[Team, str]:
        if evidence is MatchReason.NAME and (evidence, name) not in self._found:
            words = _split_words(name)
            self._found[evidence, name] = {team: "" for team, needed in self._team_words if needed <= words}
        return self._found[evidence, name]


def _split_words(name: str) -> set[str]:
    return set(_WORD.findall(name.casefold())) - {"team"}
