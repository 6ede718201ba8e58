"""`warren dashboards`: exports and applies dashboards as a YAML file."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError

from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.dashboards.actions import apply_dashboards
from dashboard.dashboards.files import dump_all_dashboards, read_dashboards
from dashboard.dashboards.queries import Viewer
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors
from dashboard.management.yaml_files import print_file_changes, read_and_parse_file, write_to_file_or_stdout


class Command(SharedCommand):
    help = "Export dashboards to a YAML file, or apply a dashboards file."

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["private"]:
            raise CommandError("Private dashboards belong to a member. Use --private with --url and their API token.")
        actor = get_command_line_actor()
        if options["verb"] == "export":
            text = dump_all_dashboards(Viewer(actor.rights), shared=True)
            write_to_file_or_stdout(self.stdout, options["file"], text)
            return
        documents, prune = read_and_parse_file(options["file"], read_dashboards), options["prune"]
        try:
            difference = apply_dashboards(actor, documents, shared=True, prune=prune, dry_run=options["dry_run"])
        except ActionRefusedError as error:
            raise CommandError(f"{error}\nNothing was changed.") from error
        print_file_changes(self.stdout, difference, prune=prune)
