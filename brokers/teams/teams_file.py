"""Imports and exports teams as YAML files."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from django.db import transaction
from django.db.models import Q

from brokers.alerts.files.rules_file import FileDifference, compare_documents, dump_documents, read_documents
from brokers.registry.pattern_check import PatternCheck
from brokers.teams import storage
from brokers.teams.document import TeamDocument, dump_team_document, team_to_document
from brokers.teams.models import Team
from brokers.teams.pattern_warnings import list_expectation_warnings, list_pattern_warnings


def read_teams(data: bytes) -> list[TeamDocument]:
    """Return the teams in a file. Raises RulesFileError with every error and its line."""
    return read_documents(data, TeamDocument, "team", example="Payments")


def dump_teams() -> str:
    return dump_documents(list(_load_teams_as_dicts().values()))


def _load_teams_as_dicts() -> dict[str, dict[str, Any]]:
    return {
        team.name: dump_team_document(team_to_document(team))
        for team in Team.objects.order_by("name").prefetch_related("members")
    }


def validate_team_import(documents: Sequence[TeamDocument], *, prune: bool) -> list[str]:
    """Return the errors that prevent importing these teams."""
    names = {document.name for document in documents}
    others = [] if prune else [team for team in Team.objects.all() if team.name not in names]
    errors = storage.validate_teams(documents, others)
    # Renaming a team in the file looks the same as removing it.
    with_access = Team.objects.filter(Q(grants__gt=0) | Q(api_tokens__gt=0) | Q(group_mappings__role="operator"))
    for name in with_access.exclude(name__in=names).values_list("name", flat=True) if prune else ():
        errors[name] = {"name": "Roles or tokens are limited to this team. Rename or delete it on its page."}
    return [f"{name}: {field}: {message}" for name, fields in errors.items() for field, message in fields.items()]


def preview_team_import(documents: Sequence[TeamDocument]) -> FileDifference[TeamDocument]:
    stored = _load_teams_as_dicts()
    for document in documents:
        if document.members is None and document.name in stored:
            del stored[document.name]["members"]
    check = PatternCheck()
    warnings = (
        f"{team.name}: {text}"
        for team in documents
        for text in list_pattern_warnings(team.queues, check) + list_expectation_warnings(team.expected)
    )
    return replace(compare_documents(documents, stored, dump_team_document), warnings=tuple(warnings))


@transaction.atomic
def import_teams(documents: Sequence[TeamDocument], changed_by: str, *, prune: bool) -> FileDifference[TeamDocument]:
    """Add and update teams from a validated file. With `prune`, delete all other teams."""
    stored = {team.name: team for team in Team.objects.select_for_update()}
    diff = preview_team_import(documents)
    for document in (*diff.added, *(document for document, _ in diff.changed)):
        storage.save_team(document, stored.get(document.name), changed_by)
    for name in diff.others if prune else ():
        storage.delete_team(stored[name])
    return diff
