"""Describes who gets a rule's or a problem's notifications. The routes come from `Audience`, which also sends them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from django.urls import reverse

from brokers.alerts.models import Channel
from brokers.core.text.formats import format_display_name
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.notifications.routing.audience import Audience
from brokers.teams.models import Team
from brokers.teams.ownership import load_owners
from brokers.teams.routing import NotificationRoute
from dashboard.accounts.rights import Rights, Role
from dashboard.teams.queries.directory import VisibleTeams


@dataclass(frozen=True, slots=True)
class Recipients:
    """The data for templates/alerts/recipients.html. Each channel is a label, such as "billing-hook (Billing)"."""

    channels: tuple[str, ...] = ()
    escalation: tuple[str, ...] = ()
    # For built-in detection, which has both severities: the channels that get only critical problems.
    critical: tuple[str, ...] = ()
    # What goes to nobody although there are `channels`, such as "3 queues".
    unrouted: str = ""
    # Why nothing is sent now, such as "after the silence".
    condition: str = ""
    # Where the user can edit the channel whose minimum severity is why something goes to nobody.
    skipped_url: str = ""
    fix_url: str = ""


class RecipientReader:
    """Loads the channels and teams once, for all the rows of one user's page."""

    def __init__(self, rights: Rights, unsaved: Sequence[Channel] = ()) -> None:
        self.rights = rights
        self.owners = load_owners()
        self.channels = [*Channel.objects.filter(enabled=True), *unsaved]
        self._audiences: dict[int | None, Audience] = {}

    def get_audience(self, broker_id: int | None = None) -> Audience:
        if broker_id not in self._audiences:
            snapshot = get_latest_snapshot(broker_id) if broker_id else None
            self._audiences[broker_id] = Audience(snapshot, self.owners, self.channels)
        return self._audiences[broker_id]

    @cached_property
    def hidden_channels(self) -> set[str]:
        """The channels that only teams outside the user's grants use. Their names could reveal those teams."""
        used = {name for team in self.owners.teams.values() for name in (*team.notify, *team.escalate_to)}
        return used - {name for team in self._visible_teams for name in (*team.notify, *team.escalate_to)}

    @cached_property
    def _named_channels(self) -> set[str]:
        """A user with limited grants sees only the channels of the teams within those grants."""
        if self.rights.has_role(Role.VIEWER):
            return {channel.name for channel in self.channels}
        return {name for team in self._visible_teams for name in (*team.notify, *team.escalate_to)}

    @cached_property
    def _visible_teams(self) -> set[Team]:
        """Membership doesn't count, because users with the same grants share their live pages."""
        visible = VisibleTeams(self.rights)
        return set(filter(visible.is_within_grants, self.owners.teams.values()))

    def describe_routes(self, routes: Iterable[NotificationRoute], unrouted: str = "") -> Recipients:
        distinct = {id(route): route for route in routes}.values()
        first = [(channel, route.team) for route in distinct for channel in route.channels]
        second = [(channel, route.team) for route in distinct if route.first for channel in route.second]
        recipients = Recipients(self._label(first), self._label(second), unrouted=unrouted, fix_url=self.channels_url)
        skipped = [channel.pk for route in distinct if not route.channels for channel in route.skipped if channel.pk]
        if skipped and self.channels_url:
            return replace(recipients, skipped_url=reverse("pages:alert_channel", args=[skipped[0]]))
        return recipients

    @cached_property
    def channels_url(self) -> str:
        """The page for choosing a fallback channel, or "" if the user can't."""
        return reverse("pages:alert_channels") if self.rights.is_global_admin else ""

    def _label(self, destinations: Sequence[tuple[Channel, Team | None]]) -> tuple[str, ...]:
        teams: dict[str, set[str]] = {}
        for channel, team in destinations:
            if channel.name in self._named_channels:
                names = teams.setdefault(channel.name, set())
                if team and channel.name in (*team.notify, *team.escalate_to) and team in self._visible_teams:
                    names.add(team.name)
        labels = [_format_label(name, list(teams[name])) for name in sorted(teams, key=str.casefold)]
        if any(channel.name not in teams for channel, _ in destinations):
            labels.append("other channels")
        return tuple(labels)


def _format_label(channel: str, teams: Sequence[str]) -> str:
    if not teams:
        return channel
    owner = format_display_name(teams[0]) if len(teams) == 1 else f"{len(teams)} teams"
    return f"{channel} ({owner})"
