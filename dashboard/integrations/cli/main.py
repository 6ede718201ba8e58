"""Parses and runs a command that calls the API, and decides whether it uses a remote Warren."""

import argparse
import io
import os
import sys
import traceback
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from importlib import import_module
from typing import Final

from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError

from dashboard.core.config import environment as env
from dashboard.core.config.data_folder import COMMAND, is_offline_check
from dashboard.integrations.cli.arguments import CONNECTION_OPTIONS, PARSERS
from dashboard.integrations.cli.output import CliError, discard_stdout, print_to_stderr

# With WARREN_URL set, a user expects these commands to change the remote Warren, not a local database.
_NEVER_REMOTE: Final = frozenset({"user", "token"})
# Exit status 1 is a result of these commands.
_ERROR_STATUS: Final = {"access": 3, "definitions": 2, "readiness": 2, "restart_check": 2, "search": 2}


def get_error_status(command: str) -> int:
    return _ERROR_STATUS.get(command, 1)


def run_command_if_remote(arguments: Sequence[str]) -> int | None:
    """Return the exit status, or None if the command should run locally instead."""
    parser = argparse.ArgumentParser(prog=COMMAND, add_help=False, allow_abbrev=False)
    for option in CONNECTION_OPTIONS:
        parser.add_argument(option)
    connection, rest = parser.parse_known_args(arguments)
    name = rest[0] if rest else ""
    has_options = any(value is not None for value in vars(connection).values())
    # An empty variable counts as unset, but an empty --url from a script must not select the local database.
    has_variable = bool(os.environ.get("WARREN_URL") or os.environ.get("WARREN_URL_FILE"))
    if is_offline_check(rest) and not has_options:
        return None
    if not (has_options or (has_variable and name in {*PARSERS, *_NEVER_REMOTE})):
        return None
    if name not in PARSERS:
        remedy = "Remove --url and --token." if has_options else "Unset WARREN_URL to use the local database."
        problem = f"“{name}” doesn't work with a remote Warren. {remedy}" if name else "Enter a command."
        print_to_stderr(f"{problem} Remote commands: {', '.join(PARSERS)}.")
        return 1
    return run_command(name, rest[1:], partial(_run_remotely, name, connection))


def run_command(name: str, arguments: Sequence[str], run: Callable[[argparse.Namespace], int]) -> int:
    """Parse a command's arguments, pass them to `run`, and print any error. Returns the exit status."""
    parser = argparse.ArgumentParser(prog=f"{COMMAND} {name}")
    PARSERS[name](parser)
    try:
        options = parser.parse_args(_drop_django_options(arguments))
    except SystemExit:
        # argparse exits with 2, which is a result of `access`.
        raise SystemExit(max(2, get_error_status(name))) from None
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
    try:
        status = run(options)
        sys.stdout.flush()
    except (CliError, CommandError, ImproperlyConfigured) as error:
        print_to_stderr(str(error))
    except BrokenPipeError:
        discard_stdout()  # the reader, such as `head`, has exited
    except KeyboardInterrupt:
        return 130  # the shell's exit status for Ctrl-C
    except Exception:  # noqa: BLE001 - Python would exit with 1, which is a result of some commands
        traceback.print_exc()
    else:
        return status
    return get_error_status(name)


def _run_remotely(name: str, connection: argparse.Namespace, options: argparse.Namespace) -> int:
    from dashboard.integrations.cli.client import connect_to_server  # noqa: PLC0415 - `up` doesn't need requests

    url = env.get_text("WARREN_URL") if connection.url is None else connection.url
    token = env.get_text("WARREN_TOKEN") if connection.token is None else connection.token
    with closing(connect_to_server(url.strip(), token.strip(), connection.ca_file or "")) as client:
        status: int = import_module(f"dashboard.integrations.cli.{name}").run(client, options)
    return status


def _drop_django_options(arguments: Sequence[str]) -> list[str]:
    """Remove the options that Django gives every command. They have no effect here."""
    parser = argparse.ArgumentParser(prog=COMMAND, add_help=False, allow_abbrev=False)
    parser.add_argument("--no-color", "--force-color", "--traceback", action="store_true")
    parser.add_argument("-v", "--verbosity", type=int, choices=range(4))
    parser.add_argument("--settings", "--pythonpath")
    return parser.parse_known_args(arguments)[1]
