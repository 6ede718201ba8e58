"""Where an installation has its files and its data, and the hint for a wrong data folder. No Django."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

BASE_DIR = Path(__file__).resolve().parent.parent
# Templates and static files: a package has them here, a checkout in its top folder (pyproject.toml maps them).
_PACKAGED_FILES = Path(__file__).resolve().parent / "files"
INSTALLED = _PACKAGED_FILES.is_dir()
FILES_DIR = _PACKAGED_FILES if INSTALLED else BASE_DIR
# What starts a management command here.
COMMAND = "warren" if INSTALLED else "manage.py"
DATABASE = "warren.sqlite3"
# Commands about what is stored: without a database they can do nothing, and must not make an empty one.
_NEED_DATABASE = frozenset(
    {
        "token",
        "user",
        "first_admin",
        "doctor",
        "rules",
        "definitions",
        "replay",
        "messages",
        "access",
        "backup",
        "move-to",
        "rotate_keys",
        "drop_future_history",
        "changepassword",
        "createsuperuser",
        "clearsessions",
        "remove_stale_contenttypes",
        "dumpdata",
        "loaddata",
        "flush",
        "dbshell",
        "inspectdb",
    }
)


def default_data_dir() -> Path:
    """Return the data folder of an installation that names none: beside a package it would go with the next upgrade."""
    return Path.home() / ".local" / "share" / "warren" if INSTALLED else BASE_DIR / "var"


def data_dir(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the data folder that the environment names."""
    return Path(environment.get("WARREN_DATA_DIR") or default_data_dir()).resolve()


def unusable(folder: Path, error: OSError) -> str:
    """Return what to say where the data folder can't be made, read or written."""
    return f"Warren cannot use its data folder {folder}: {error.strerror}. Set WARREN_DATA_DIR to a writable folder."


def nothing_stored(arguments: Sequence[str], environment: Mapping[str, str] = os.environ) -> str:
    """Return what to say where a command (`arguments` of the command line) is about what is stored, and nothing is.

    Empty where there is a database, where the command makes one or needs none, and where only its help is asked for.
    """
    command = arguments[0] if arguments else ""
    if command not in _NEED_DATABASE and not command.startswith("axes_"):
        return ""
    if any(argument.startswith("--definitions") for argument in arguments):
        return ""  # a definitions file is judged without a database
    folder = data_dir(environment)
    if environment.get("WARREN_DATABASE_URL") or {"-h", "--help"} & {*arguments} or (folder / DATABASE).is_file():
        return ""
    named = (
        "set by WARREN_DATA_DIR"
        if environment.get("WARREN_DATA_DIR")
        else "the default, because WARREN_DATA_DIR is not set"
    )
    candidates = [place for place in (default_data_dir(), default_data_dir() / "demo") if (place / DATABASE).is_file()]
    hint = f" There is one in {' and in '.join(map(str, candidates))}." if candidates else ""
    example = candidates[0] if candidates else "/srv/warren"
    return (
        f"There is no Warren database in {folder} ({named}).{hint} Set WARREN_DATA_DIR to Warren's data folder, for "
        f"example WARREN_DATA_DIR={example} {COMMAND} {command} …, or set WARREN_DATABASE_URL. To create a new "
        f"database, run `{COMMAND} up`."
    )
