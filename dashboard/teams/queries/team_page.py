"""The data for the list of teams and for one team's page."""

from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatchcase

from django.db.models import Count

from brokers.alerts.models import Channel, Rule
from brokers.core.arrays import Flags
from brokers.teams.document import PatternDocument
from brokers.teams.models import Membership, QueueProfile, Team
from dashboard.common.queues.arrays import QueueRows
from dashboard.common.queues.owners import get_owner_column
from dashboard.teams.queries.directory import VisibleTeams


@dataclass(frozen=True, slots=True)
class TeamRow:
    team: Team
    queues: int
    members: int
    is_own: bool


def list_teams(directory: VisibleTeams) -> list[TeamRow]:
    """Return the teams that the user can see, starting with the teams they belong to."""
    members = dict(Membership.objects.order_by().values_list("team_id").annotate(Count("pk")))
    rows = [
        TeamRow(team, directory.queue_counts[team.name], members.get(team.pk, 0), team.pk in directory.user_team_ids)
        for team in directory.teams
    ]
    return sorted(rows, key=lambda row: not row.is_own)


@dataclass(frozen=True, slots=True)
class PatternRow:
    """A team's pattern. `owned` counts the matching queues that belong to the team, and `overridden` the others."""

    pattern: PatternDocument
    owned: int
    overridden: int


def build_queue_pattern_rows(directory: VisibleTeams, team: Team) -> list[PatternRow]:
    """Return a team's queue patterns that the user can see, each with the number of matching queues."""
    rows = directory.rows
    owners = get_owner_column(rows)
    is_owned = owners.build_mask_of_matching_rows(team.name.__eq__)
    listed = []
    for pattern in directory.list_visible_queue_patterns(team):
        matching = (
            _flag_rows_matching_pattern(rows, "broker", pattern.broker)
            & _flag_rows_matching_pattern(rows, "vhost", pattern.vhost)
            & rows.build_selection_mask(pattern.selection)
        )
        counts = Counter(is_owned[matching].tolist())
        listed.append(PatternRow(pattern, counts[True], counts[False]))
    return listed


def _flag_rows_matching_pattern(rows: QueueRows, column: str, pattern: str) -> Flags:
    return rows.get_text_column(column).build_mask_of_matching_rows(lambda value: fnmatchcase(value, pattern or "*"))


def list_assigned_queues(directory: VisibleTeams, team: Team) -> list[QueueProfile]:
    """Return the visible queues that were individually assigned to a team."""
    profiles = QueueProfile.objects.filter(team=team).select_related("broker").order_by("broker__name", "vhost", "name")
    return [profile for profile in profiles if directory.rights.can_see_vhost(profile.broker_id, profile.vhost)]


def has_enabled_channel(team: Team) -> bool:
    return Channel.objects.filter(enabled=True, name__in=[*team.notify, *team.escalate_to]).exists()


def is_team_notified(team: Team) -> bool:
    """Return whether the team's channels receive detected problems, or an enabled rule notifies owners."""
    channels = Channel.objects.filter(enabled=True, problems=True, name__in=[*team.notify, *team.escalate_to])
    return channels.exists() or Rule.objects.filter(enabled=True, notify_owners=True).exists()
