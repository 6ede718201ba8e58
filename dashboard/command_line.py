"""Warren's command line: `warren` where it is installed, `manage.py` in a checkout."""

from __future__ import annotations

import os
import sys
from tempfile import TemporaryDirectory
from typing import NoReturn

from cryptography.fernet import Fernet
from django.core.exceptions import ImproperlyConfigured
from django.core.management import execute_from_command_line

from dashboard.command_help import overview, release
from dashboard.data_folder import nothing_stored

_NO_DRIVER = (
    "WARREN_DATABASE_URL points to PostgreSQL, but the driver is not installed. Install psycopg[binary] in Warren's "
    "environment, or install Warren as warren[machines]."
)


def main() -> None:
    """Run one management command."""
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")
    arguments = sys.argv[1:]
    if "--version" in arguments or arguments == ["version"]:
        sys.stdout.write(f"{release()}\n")
        return
    if arguments in ([], ["help"], ["--help"], ["-h"]):
        sys.stdout.write(f"{overview()}\n")
        return
    if arguments[0] == "help" or {"-h", "--help"} & {*arguments}:
        # The settings make a data folder: one that goes again.
        with TemporaryDirectory() as folder:
            os.environ["WARREN_DATA_DIR"] = folder
            execute_from_command_line(sys.argv)
        return
    if arguments[0] == "make_key":
        # A broken key list must not keep anybody from making a new key, nor must asking for one make a key file.
        os.environ["WARREN_SECRET_KEYS"] = Fernet.generate_key().decode()
    try:
        missing = nothing_stored(sys.argv[1:])
    except PermissionError as error:
        missing = f"Can't read {error.filename}: permission denied. Run this command as the user that runs Warren."
    if missing:
        # Before the settings make a folder and a key in it.
        _fail(arguments[0], missing)
    try:
        execute_from_command_line(sys.argv)
    except ImproperlyConfigured as error:
        _fail(arguments[0], _NO_DRIVER if "psycopg" in str(error) else str(error))
    except KeyboardInterrupt:
        sys.exit(130)  # as the shell has it for Ctrl-C


def _fail(command: str, message: str) -> NoReturn:
    if command != "definitions":
        sys.exit(message)
    # For this command, exit status 1 means drift.
    sys.stderr.write(f"{message}\n")
    sys.exit(2)
