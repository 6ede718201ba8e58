"""Chooses the channels that are notified about a problem, initially and on escalation."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from brokers.alerts.models import Channel, Rule
from brokers.core.severity import RANKS, Severity
from brokers.teams.models import Team


@dataclass(frozen=True, slots=True)
class NotificationRoute:
    """The channels to notify when an alert fires, and the channels to notify when it escalates.

    `team` is the team that owns the affected object. It is None if none of that team's channels are used.
    """

    team: Team | None
    first: list[Channel]
    second: list[Channel]
    escalate_after_ms: int
    # The channels that would be first, but for their minimum severity.
    skipped: list[Channel]

    @property
    def channels(self) -> list[Channel]:
        """The channels to notify now. Without a first channel, nobody would acknowledge, so the second don't wait."""
        return self.first or self.second

    @property
    def team_id(self) -> int:
        """The ID of the team that is notified, or 0 if there is none."""
        return self.team.pk if self.team else 0


def choose_notification_channels(rule: Rule, owner: Team | None, enabled: Sequence[Channel]) -> NotificationRoute:
    """Choose the channels to notify about an alert.

    The alert goes to the enabled channels of both the rule and the owning team. If neither has one, it goes to the
    channels that are marked as fallbacks. For escalation, the team's settings override the rule's.
    """
    team = owner if rule.notify_owners else None

    def select_channels_by_name(names: Collection[str]) -> list[Channel]:
        return [channel for channel in enabled if channel.name in names]

    team_channels = select_channels_by_name(team.notify if team else ())
    team_escalation = select_channels_by_name(team.escalate_to if team else ())
    named = list(dict.fromkeys([*team_channels, *select_channels_by_name(rule.notify)]))
    chosen = named or [channel for channel in enabled if channel.fallback]
    first = [channel for channel in chosen if RANKS[rule.severity] <= RANKS[channel.least]]
    second = (
        (team_escalation or select_channels_by_name(rule.escalate_to)) if rule.severity == Severity.CRITICAL else []
    )
    delay_ms = team.escalate_after_ms if team and team_escalation else rule.escalate_after_ms
    team = team if team_channels or team_escalation else None
    return NotificationRoute(team, first, second, delay_ms, [channel for channel in chosen if channel not in first])


class ProblemRouter:
    """Chooses the channels for the problems that Warren detects without a rule."""

    def __init__(self, enabled: Sequence[Channel]) -> None:
        self._channels = [channel for channel in enabled if channel.problems]
        self.catch_all = [channel for channel in self._channels if channel.fallback]

    def choose_channels(self, severity: str, owner: Team | None) -> NotificationRoute:
        """Choose the owner's channels, or else the fallback channels."""
        has_channel = owner is not None and any(channel.name in owner.notify for channel in self._channels)
        names = [] if has_channel else [channel.name for channel in self.catch_all]
        rule = Rule(severity=severity, notify=names, notify_owners=True)
        return choose_notification_channels(rule, owner, self._channels)

    def list_member_channels(self, username: str) -> list[Channel]:
        """Return the channels of a member's teams. Members have no address of their own."""
        teams = Team.objects.filter(members__username=username)
        names = {name for notify in teams.values_list("notify", flat=True) for name in notify}
        return [channel for channel in self._channels if channel.name in names]

    def choose_member_channels(self, severity: str, username: str) -> NotificationRoute:
        """Choose the channels of a member's teams, or else those for problems without an owner."""
        names = [channel.name for channel in self.list_member_channels(username) or self.catch_all]
        return choose_notification_channels(Rule(severity=severity, notify=names), None, self._channels)
