"""`warren teams`: exports and applies teams as a YAML file."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError

from brokers.teams import teams_file
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions import teams as acting
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors
from dashboard.management.yaml_files import print_file_changes, read_and_parse_file, write_to_file_or_stdout


class Command(SharedCommand):
    help = "Export teams to a YAML file, or apply a teams file."

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["verb"] == "export":
            write_to_file_or_stdout(self.stdout, options["file"], teams_file.dump_teams())
            return
        documents, prune = read_and_parse_file(options["file"], teams_file.read_teams), options["prune"]
        if prune and not documents:
            raise CommandError("The file has no teams, and --prune would delete every team. Nothing was changed.")
        if options["dry_run"]:
            print_file_changes(self.stdout, teams_file.preview_team_import(documents), prune=prune)
            if errors := teams_file.validate_team_import(documents, prune=prune):
                raise CommandError("\n".join(errors))
            return
        try:
            print_file_changes(
                self.stdout, acting.apply_teams(get_command_line_actor(), documents, prune=prune), prune=prune
            )
        except ActionRefusedError as error:
            raise CommandError(f"{error}\nNothing was changed.") from error
