"""Determines which teams a user can see, and which queues each team owns.

A user with access to all brokers sees every team. Other users see the teams they belong to, and the teams that have
queues or queue patterns in vhosts that the user can access.
"""

from collections import Counter
from dataclasses import dataclass
from functools import cached_property

import numpy as np
from django.http import Http404

from brokers.core import clock
from brokers.teams.document import PatternDocument, list_team_patterns
from brokers.teams.expected import ExpectedDocument
from brokers.teams.models import Team
from brokers.teams.ownership import get_user_team_ids, load_owners
from dashboard.accounts.rights import Rights, Role
from dashboard.accounts.rule_access import RuleAccess
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.arrays import QueueRows
from dashboard.common.queues.owners import get_owner_column
from dashboard.common.queues.visible_queues import build_visible_queue_rows


@dataclass(frozen=True)
class VisibleTeams:
    """The teams and queues that one user can see, cached for the duration of a request."""

    rights: Rights

    @cached_property
    def rows(self) -> QueueRows:
        """The queues that the user can see."""
        return build_visible_queue_rows(self.rights, list_broker_states(self.rights, clock.now_ms()))

    @cached_property
    def queue_counts(self) -> Counter[str]:
        """The number of visible queues that each team owns, keyed by team name."""
        column = get_owner_column(self.rows)
        counts = np.bincount(column.codes[column.codes >= 0], minlength=len(column.values)).tolist()
        return Counter(dict(zip(column.values, counts, strict=True)))

    @cached_property
    def user_team_ids(self) -> frozenset[int]:
        return get_user_team_ids(self.rights.user_id)

    @cached_property
    def teams(self) -> list[Team]:
        """The visible teams, sorted by name."""
        teams = load_owners().teams.values()
        return [team for team in teams if self.is_within_grants(team) or team.pk in self.user_team_ids]

    def is_within_grants(self, team: Team) -> bool:
        if self.rights.has_role(Role.VIEWER):
            return True
        return bool(self.queue_counts[team.name] or self.list_visible_queue_patterns(team))

    @cached_property
    def _alert_rule_access(self) -> RuleAccess:
        return RuleAccess.from_rights(self.rights)

    def list_visible_queue_patterns(self, team: Team) -> list[PatternDocument]:
        """Leave out the patterns for brokers or vhosts that the user can't access, because they could reveal names."""
        patterns = list_team_patterns(team)
        return [
            pattern
            for pattern in patterns
            if self._alert_rule_access.has_role_on_broker_and_vhost(Role.VIEWER, pattern.broker, pattern.vhost)
        ]

    def list_visible_expectations(self, team: Team) -> list[ExpectedDocument]:
        has_role = self._alert_rule_access.has_role_on_broker_and_vhost
        patterns = (ExpectedDocument.model_construct(**pattern) for pattern in team.expected)
        return [pattern for pattern in patterns if has_role(Role.VIEWER, pattern.broker, pattern.vhost)]

    def get_or_404(self, team_id: int) -> Team:
        """Return a visible team. Raises the same Http404 for hidden and missing teams."""
        for team in self.teams:
            if team.pk == team_id:
                return team
        raise Http404("This team doesn't exist, or you don't have access to it.")
