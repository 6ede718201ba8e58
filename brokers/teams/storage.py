"""Validates and saves teams and queue profiles."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from django.contrib.auth import get_user_model
from django.db import transaction

from brokers.alerts.models import Channel
from brokers.core.units.patterns import escape_glob
from brokers.registry.models import Broker
from brokers.teams.document import PatternDocument, TeamDocument, list_team_patterns, set_team_patterns
from brokers.teams.models import QueueProfile, Team


def validate_teams(documents: Sequence[TeamDocument], others: Sequence[Team]) -> dict[str, dict[str, str]]:
    """Return errors by team name and field. The teams must not conflict with each other or with `others`."""
    channels = set(Channel.objects.values_list("name", flat=True))
    usernames = set(get_user_model().objects.values_list("username", flat=True))
    names = {team.name.casefold(): team.name for team in others}
    patterns = {claim: team.name for team in others for claim in _iter_claims(list_team_patterns(team))}
    found = {}
    for document in documents:
        errors = {
            "notify": _describe_unknown_names("channel", document.notify, channels),
            "escalate_to": _describe_unknown_names("channel", document.escalate_to, channels),
            "members": _describe_unknown_names("member", document.members or (), usernames),
        }
        if document.name.casefold() in names:
            errors["name"] = f"A team named “{names[document.name.casefold()]}” already exists."
        names[document.name.casefold()] = document.name
        for claim in _iter_claims(document.queues):
            if (owner := patterns.setdefault(claim, document.name)) != document.name:
                broker, vhost, name, *_ = claim
                errors["queues"] = f"The team “{owner}” already owns “{name}” in vhost “{vhost}” on broker “{broker}”."
        if any(errors.values()):
            found[document.name] = {field: message for field, message in errors.items() if message}
    return found


def _iter_claims(patterns: Iterable[PatternDocument]) -> Iterator[tuple[str, str, str, frozenset[str], bool]]:
    """Yield a key for each listed name. Two teams can't have the same one."""
    for pattern in patterns:
        left_out = frozenset(pattern.exclude), pattern.work_queues_only
        for name in pattern.selection.include or ["*"]:
            yield pattern.broker or "*", pattern.vhost or "*", name, *left_out


def _describe_unknown_names(noun: str, names: Iterable[str], existing: set[str]) -> str:
    missing = [f"“{name}”" for name in names if name not in existing]
    return f"There is no {noun} {' or '.join(missing[:10])}." if missing else ""


@transaction.atomic
def save_team(document: TeamDocument, team: Team | None, changed_by: str) -> Team:
    team = team or Team()
    team.name, team.runbook, team.changed_by = document.name, document.runbook, changed_by[:150]
    set_team_patterns(team, document.queues)
    team.expected = [pattern.model_dump(exclude_defaults=True) for pattern in document.expected]
    team.notify = document.notify
    team.escalate_to = document.escalate_to
    team.escalate_after_ms = document.escalate_after
    team.save()
    if document.members is not None:
        team.members.set(get_user_model().objects.filter(username__in=document.members))
    return team


@transaction.atomic
def delete_team(team: Team) -> None:
    """Delete a team. Its queues keep their descriptions, runbooks and work patterns."""
    team.assigned_queues.filter(description="", runbook="", work_pattern="").delete()
    # `team.delete()` would clear the ID of an instance that `load_owners` shares between threads.
    Team.objects.filter(pk=team.pk).delete()


@transaction.atomic
def update_queue_profile(broker: Broker, vhost: str, name: str, changes: Mapping[str, object], changed_by: str) -> None:
    """Update a queue's profile, and delete the profile if it ends up empty."""
    defaults = {**changes, "changed_by": changed_by[:150]}
    profile, _ = QueueProfile.objects.update_or_create(broker=broker, vhost=vhost, name=name, defaults=defaults)
    if not (profile.team_id or profile.description or profile.runbook or profile.work_pattern):
        profile.delete()


@transaction.atomic
def update_teams_for_renamed_channel(old: str, new: str) -> None:
    for team in Team.objects.select_for_update():
        if old != new and old in (*team.notify, *team.escalate_to):
            team.notify = [new if name == old else name for name in team.notify]
            team.escalate_to = [new if name == old else name for name in team.escalate_to]
            team.save()


@transaction.atomic
def update_teams_for_renamed_broker(old: str, new: str) -> None:
    """Replace a broker's old name with its new name in the teams' patterns. Wildcards are unchanged."""
    for team in Team.objects.select_for_update():
        patterns = [pattern for pattern in (*team.queues, *team.expected) if pattern.get("broker") == escape_glob(old)]
        for pattern in patterns:
            pattern["broker"] = escape_glob(new)
        if patterns:
            team.save()
