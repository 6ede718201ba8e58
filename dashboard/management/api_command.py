"""The base class of the commands that call the API, for when they run on Warren's machine."""

import sys
from argparse import Namespace
from contextlib import closing, redirect_stderr, redirect_stdout
from importlib import import_module
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError, CommandParser
from django.db import connections

from dashboard.core.config.heap import import_permanently
from dashboard.install.supervisor.start_checks import get_url_of_running_instance
from dashboard.integrations.cli.main import get_error_status, run_command
from dashboard.integrations.cli.output import CliError
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import require_usable_keys, use_database


class ApiCommand(WarrenCommand):
    """Runs the module of the same name in `dashboard.integrations.cli`, with a client that needs no server."""

    name: str

    def create_parser(self, prog_name: str, subcommand: str, **options: Any) -> CommandParser:
        """Remember the name, because this is the only method to which `call_command` passes it."""
        self.name = subcommand
        return super().create_parser(prog_name, subcommand, **options)

    def run(self, options: Namespace) -> int:
        """Return the exit status. Override this for the options that work only locally."""
        from dashboard.integrations.cli.in_process import LocalClient  # noqa: PLC0415 - offline checks need no API

        with use_database():
            require_usable_keys()
        import_permanently(settings.ROOT_URLCONF)
        with closing(LocalClient(get_url_of_running_instance(settings.WARREN_DATA_DIR))) as client:
            status: int = import_module(f"dashboard.integrations.cli.{self.name}").run(client, options)
        return status

    def run_from_argv(self, argv: list[str]) -> None:
        """Parse arguments and report errors as a remote command does, instead of in Django's way."""
        self.name = argv[1]
        try:
            sys.exit(run_command(self.name, argv[2:], self.run))
        finally:
            connections.close_all()

    def handle(self, *_args: Any, **options: Any) -> None:
        """Run the command for `call_command`, which can pass other output streams."""
        try:
            with (
                redirect_stdout(options.get("stdout") or sys.stdout),
                redirect_stderr(options.get("stderr") or sys.stderr),
            ):
                status = self.run(Namespace(**options))
        except (CliError, CommandError) as error:
            raise CommandError(str(error), returncode=get_error_status(self.name)) from error
        if status:
            raise SystemExit(status)
