"""`warren teams`: exports and applies teams as a YAML file."""

from argparse import Namespace

from django.core.management.base import CommandError

from brokers.alerts.files.rule_import import summarize_difference
from brokers.teams import teams_file
from dashboard.accounts.audit import get_command_line_actor
from dashboard.integrations.cli.yaml_files import FileChanges, export_or_apply_file
from dashboard.management.table_commands import LocalFlowCommand
from dashboard.management.yaml_files import convert_file_errors
from dashboard.teams.actions import apply_teams


class Command(LocalFlowCommand):
    def run_flow(self, options: Namespace) -> int:
        return export_or_apply_file(self, options)

    def export_file(self, _options: Namespace) -> str:
        return teams_file.dump_teams()

    @convert_file_errors()
    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        documents, prune = teams_file.read_teams(data), options.prune
        if prune and not documents:
            raise CommandError("The file has no teams, and --prune would delete every team. Nothing was changed.")
        if options.dry_run:
            summary = summarize_difference(teams_file.preview_team_import(documents))
            return FileChanges(summary, "\n".join(teams_file.validate_team_import(documents, prune=prune)))
        return FileChanges(summarize_difference(apply_teams(get_command_line_actor(), documents, prune=prune)))
