"""The command-line entry point, for the installed `warren` command and for `manage.py`."""

import gc
import os
import sys
from contextlib import suppress
from tempfile import TemporaryDirectory
from typing import NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError, ManagementUtility, load_command_class

from dashboard.core.config import environment as env
from dashboard.core.config.data_folder import COMMAND, describe_missing_database, is_offline_check
from dashboard.install.command_help import format_command_overview, get_version_string
from dashboard.integrations.cli.arguments import CONNECTION_HELP, PARSERS
from dashboard.integrations.cli.main import get_error_status, run_command_if_remote
from dashboard.management.base import WarrenCommand
from dashboard.management.descriptions import DESCRIPTIONS

_NO_DRIVER = (
    "WARREN_DATABASE_URL points to PostgreSQL, but the driver is not installed. "
    "In Warren's Python environment, run: pip install 'psycopg[binary]'"
)


class CommandRunner(ManagementUtility):
    """Starts and exits faster than Django's `execute_from_command_line`.

    It pauses garbage collection until the command is imported, because imports leave almost no garbage.
    """

    def execute(self) -> None:
        # NumPy would start a busy-waiting thread for each core.
        os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
        gc.disable()
        try:
            super().execute()
        finally:
            gc.enable()

    def fetch_command(self, subcommand: str) -> BaseCommand:
        command = super().fetch_command(subcommand)
        # Later collections, including those at exit, skip frozen objects.
        gc.freeze()
        gc.enable()
        return command


def main() -> None:
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")
    arguments = sys.argv[1:]
    if "--version" in arguments or arguments == ["version"]:
        sys.stdout.write(f"{get_version_string()}\n")
        return
    if arguments in ([], ["help"], ["--help"], ["-h"], ["help", "--all"]):
        sys.stdout.write(f"{format_command_overview(include_repair='--all' in arguments)}\n")
        return
    if arguments[0] == "help" or {"-h", "--help"} & {*arguments}:
        _print_command_help(arguments)
        return
    if arguments[0] == "completion":
        _print_completion(arguments[1:])
        return
    if (status := run_command_if_remote(arguments)) is not None:
        sys.exit(status)
    _run_locally(arguments)


def _run_locally(arguments: list[str]) -> None:
    if arguments[0] == "make_key" or is_offline_check(arguments):
        from cryptography.fernet import Fernet  # noqa: PLC0415 - a remote command starts faster without it

        # These commands must work with a broken key list, and must not create a key file.
        env.override_variable("WARREN_SECRET_KEYS", Fernet.generate_key().decode())
    try:
        missing = describe_missing_database(sys.argv[1:])
    except PermissionError as error:
        missing = f"Can't read {error.filename}: permission denied. Run this command as the user that runs Warren."
    if missing:
        # Exit before the settings create a data folder and a key.
        _exit_with_error(arguments[0], f"{missing}\n{CONNECTION_HELP}" if arguments[0] in PARSERS else missing)
    try:
        CommandRunner().execute()
    except ImproperlyConfigured as error:
        _exit_with_error(arguments[0], _NO_DRIVER if "psycopg" in str(error) else str(error))
    except KeyboardInterrupt:
        sys.exit(130)  # the shell's exit status for Ctrl-C


def _print_command_help(arguments: list[str]) -> None:
    runner = CommandRunner()
    name, *options = [arguments[1], "--help"] if arguments[0] == "help" else arguments
    if name in DESCRIPTIONS:
        # The parser prints the help and exits. The command itself reports a usage error, with its own exit status.
        with suppress(CommandError):
            WarrenCommand().create_parser(runner.prog_name, name).parse_args(options)
    # Loading the settings creates a data folder, so use a temporary one.
    with TemporaryDirectory() as folder:
        os.environ["WARREN_DATA_DIR"] = folder
        runner.execute()


def _print_completion(arguments: list[str]) -> None:
    """Run the command without Django's setup, which would create a data folder on a machine that has no Warren."""
    command = load_command_class("dashboard", "completion")
    try:
        options = command.create_parser(COMMAND, "completion").parse_args(arguments)
    except CommandError as error:
        _exit_with_error("completion", str(error))
    command.handle(**vars(options))


def _exit_with_error(command: str, message: str) -> NoReturn:
    sys.stderr.write(f"{message}\n")
    sys.exit(get_error_status(command))
