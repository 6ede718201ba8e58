"""Locates an installation's files and data folder, without using Django."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

BASE_DIR = Path(__file__).resolve().parents[3]
# Templates and static files are here in a package, and in the top folder in a checkout. See pyproject.toml.
_PACKAGED_FILES = BASE_DIR / "dashboard" / "files"
INSTALLED = _PACKAGED_FILES.is_dir()
FILES_DIR = _PACKAGED_FILES if INSTALLED else BASE_DIR
# The program name to show in help and error messages.
COMMAND = "warren" if INSTALLED else "manage.py"
DATABASE = "warren.sqlite3"
# These commands need an existing database, and must not create an empty one.
_NEED_DATABASE = frozenset(
    {
        "brokers",
        "queues",
        "problems",
        "search",
        "readiness",
        "restart_check",
        "api",
        "queue",
        "acknowledge",
        "silence",
        "mark_deploy",
        "dashboards",
        "route",
        "load",
        "token",
        "user",
        "first_admin",
        "doctor",
        "rules",
        "teams",
        "definitions",
        "replay",
        "messages",
        "access",
        "backup",
        "move-to",
        "rotate_keys",
        "compact_database",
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


def get_default_data_dir() -> Path:
    """An installed package keeps its data in the user's home directory, so that upgrades don't delete it."""
    return Path.home() / ".local" / "share" / "warren" if INSTALLED else BASE_DIR / "var"


def get_data_dir(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the folder in WARREN_DATA_DIR, or else the default data folder."""
    return Path(environment.get("WARREN_DATA_DIR") or get_default_data_dir()).resolve()


def describe_unusable_folder(folder: Path, error: OSError) -> str:
    """Return the error message for a data folder that can't be created, read or written."""
    return f"Warren cannot use its data folder {folder}: {error.strerror}. Set WARREN_DATA_DIR to a writable folder."


def is_offline_check(arguments: Sequence[str]) -> bool:
    """Return whether a command only checks a definitions file, which needs neither a database nor a server."""
    return "access" in arguments[:1] and any(argument.startswith("--definitions") for argument in arguments)


def describe_missing_database(arguments: Sequence[str], environment: Mapping[str, str] = os.environ) -> str:
    """Return an error message if the command `arguments[0]` needs a missing database, or else ""."""
    command = arguments[0] if arguments else ""
    if command not in _NEED_DATABASE and not command.startswith("axes_"):
        return ""
    if is_offline_check(arguments):
        return ""
    folder = get_data_dir(environment)
    has_url = environment.get("WARREN_DATABASE_URL") or environment.get("WARREN_DATABASE_URL_FILE")
    if has_url or {"-h", "--help"} & {*arguments} or (folder / DATABASE).is_file():
        return ""
    if environment.get("WARREN_DATA_DIR"):
        named = "set by WARREN_DATA_DIR"
    else:
        named = "the default, because WARREN_DATA_DIR is not set"
    candidates = [
        place for place in (get_default_data_dir(), get_default_data_dir() / "demo") if (place / DATABASE).is_file()
    ]
    hint = f" There is one in {' and in '.join(map(str, candidates))}." if candidates else ""
    example = candidates[0] if candidates else "/srv/warren"
    return (
        f"There is no Warren database in {folder} ({named}).{hint} Set WARREN_DATA_DIR to Warren's data folder, for "
        f"example WARREN_DATA_DIR={example} {COMMAND} {command} …, or set WARREN_DATABASE_URL. To create a new "
        f"database, run `{COMMAND} up`."
    )
