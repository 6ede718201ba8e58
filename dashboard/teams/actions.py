"""Audited actions on teams and on a queue's owner, description and runbook."""

from collections.abc import Callable, Mapping, Sequence

from django.db import IntegrityError, transaction
from django.http import Http404

from brokers.alerts.files import rule_import
from brokers.alerts.files.rules_file import FileDifference
from brokers.core import clock
from brokers.core.units.plurals import pluralize
from brokers.detection.expectations.declared import apply_team_expectations
from brokers.registry.models import Broker
from brokers.teams import storage, teams_file
from brokers.teams.document import TeamDocument, dump_team_document, team_to_document
from brokers.teams.models import QueueProfile, Team
from brokers.teams.work_overrides import apply_work_overrides
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role

# The audit log names this many queues of one assignment.
_LOGGED_QUEUES = 200


class InvalidTeamError(ActionRefusedError):
    """A team failed validation. `errors` maps each invalid field to an error message."""

    def __init__(self, errors: Mapping[str, str]) -> None:
        super().__init__(" ".join(errors.values()))
        self.errors = dict(errors)


def add_team(actor: Actor, document: TeamDocument) -> Team:
    """Create a team. Raises InvalidTeamError and RefusedError."""
    intent = {"after": dump_team_document(document)}
    with act(actor, "team.add", needs=Role.ADMINISTRATOR, subject=document.name, intent=intent):
        return _validate_and_save_team(actor, document, None)


def update_team(actor: Actor, team: Team, edit: Callable[[TeamDocument], TeamDocument]) -> Team:
    """Save what `edit` returns. The team is locked and reloaded first, so that concurrent changes are not lost."""
    with act(actor, "team.change", needs=Role.ADMINISTRATOR, subject=team.name) as done, transaction.atomic():
        current = Team.objects.select_for_update().filter(pk=team.pk).first()
        if current is None:
            raise Http404("This team was deleted.")
        before = team_to_document(current)
        stored = _validate_and_save_team(actor, edit(before), current)
        done.record_change(dump_team_document(before), dump_team_document(team_to_document(stored)))
    return stored


def _validate_and_save_team(actor: Actor, document: TeamDocument, team: Team | None) -> Team:
    others = list(Team.objects.exclude(pk=team.pk if team else 0))
    if errors := storage.validate_teams([document], others):
        raise InvalidTeamError(errors[document.name])
    try:
        saved = storage.save_team(document, team, actor.who)
    except IntegrityError:
        raise InvalidTeamError({"name": f"A team named “{document.name}” already exists."}) from None
    _apply_team_patterns()
    return saved


def _apply_team_patterns() -> None:
    brokers = list(Broker.objects.all())
    apply_work_overrides(brokers)
    apply_team_expectations(brokers, clock.now_ms())


def delete_team(actor: Actor, team: Team) -> None:
    intent = {"before": dump_team_document(team_to_document(team))}
    with act(actor, "team.delete", needs=Role.ADMINISTRATOR, subject=team.name, intent=intent):
        storage.delete_team(team)
        _apply_team_patterns()


def apply_teams(actor: Actor, documents: Sequence[TeamDocument], *, prune: bool) -> FileDifference[TeamDocument]:
    """Create and update teams from a YAML file. With `prune`, delete the teams that are not in the file.

    Raises ActionRefusedError or RefusedError.
    """
    intent = {**rule_import.summarize_difference(teams_file.preview_team_import(documents)), "prune": prune}
    subject = f"{len(documents)} {pluralize('team', len(documents))}"
    with act(actor, "team.apply", needs=Role.ADMINISTRATOR, subject=subject, intent=intent) as done:
        if errors := teams_file.validate_team_import(documents, prune=prune):
            raise ActionRefusedError("\n".join(errors))
        diff = teams_file.import_teams(documents, actor.who, prune=prune)
        _apply_team_patterns()
        deleted = f", {len(diff.others)} deleted" if prune and diff.others else ""
        done.detail = f"{len(diff.added)} added, {len(diff.changed)} changed{deleted}."
    return diff


def edit_queue_profile(actor: Actor, broker: Broker, vhost: str, name: str, *, team: Team | None, **texts: str) -> None:
    """Set a queue's owning team, and any of `description`, `runbook`, `work_pattern` and `work_interval`.

    If `team` is None, the owner is found by matching the queue's name against each team's patterns.
    """
    with act(actor, "queue.edit_owner", needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=name) as done:
        old = QueueProfile.objects.filter(broker=broker, vhost=vhost, name=name).first() or QueueProfile()
        before = {"owner": str(old.team or "")} | {field: getattr(old, field) for field in texts}
        storage.update_queue_profile(broker, vhost, name, {"team": team, **texts}, actor.who)
        apply_work_overrides([broker])
        done.record_change(before, {"owner": str(team or ""), **texts})


def assign_queues(actor: Actor, broker: Broker, vhost: str, names: Sequence[str], team: Team) -> None:
    subject = names[0] if len(names) == 1 else f"{len(names)} queues"
    intent = {"owner": team.name, "queues": names[:_LOGGED_QUEUES]}
    with (
        act(actor, "team.assign", needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=subject, intent=intent),
        transaction.atomic(),
    ):
        for name in names:
            storage.update_queue_profile(broker, vhost, name, {"team": team}, actor.who)
