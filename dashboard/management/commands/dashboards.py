"""`warren dashboards`: exports and applies dashboards as a YAML file."""

from argparse import Namespace

from django.core.management.base import CommandError

from brokers.alerts.files.rule_import import summarize_difference
from dashboard.accounts.audit import get_command_line_actor
from dashboard.dashboards.actions import apply_dashboards
from dashboard.dashboards.files import dump_all_dashboards, read_dashboards
from dashboard.dashboards.queries import Viewer
from dashboard.integrations.cli.yaml_files import FileChanges, export_or_apply_file
from dashboard.management.table_commands import LocalFlowCommand
from dashboard.management.yaml_files import convert_file_errors


class Command(LocalFlowCommand):
    def run_flow(self, options: Namespace) -> int:
        if options.private:
            raise CommandError("Private dashboards belong to a member. Use --private with --url and their API token.")
        return export_or_apply_file(self, options)

    def export_file(self, _options: Namespace) -> str:
        return dump_all_dashboards(Viewer(get_command_line_actor().rights), shared=True)

    @convert_file_errors()
    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        actor, documents = get_command_line_actor(), read_dashboards(data)
        difference = apply_dashboards(actor, documents, shared=True, prune=options.prune, dry_run=options.dry_run)
        return FileChanges(summarize_difference(difference))
