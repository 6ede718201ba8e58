"""`warren definitions`. Only the export of a nightly backup is implemented here."""

from argparse import Namespace

from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.cluster.actions.definitions import load_backup
from dashboard.integrations.cli.definitions import write_definitions
from dashboard.integrations.cli.output import CliError
from dashboard.management.api_command import ApiCommand
from dashboard.management.table_commands import get_broker_by_name, require_usable_keys, use_database


class Command(ApiCommand):
    def run(self, options: Namespace) -> int:
        if options.verb != "export" or not options.backup:
            return super().run(options)
        if options.vhost:
            raise CliError("A backup always covers the whole broker. Use --vhost when you import it.")
        try:
            with use_database():
                require_usable_keys()
                backup = load_backup(get_command_line_actor(), get_broker_by_name(options.broker), None)
        except ActionRefusedError as error:
            raise CliError(str(error)) from error
        write_definitions(options.file, backup)
        return 0
