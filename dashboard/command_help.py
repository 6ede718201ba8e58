"""What `--help` and `--version` print. No Django: asking for help must need no settings and make no files."""

from __future__ import annotations

import tomllib
from importlib.metadata import PackageNotFoundError, version
from typing import Final

from dashboard.data_folder import BASE_DIR, COMMAND

# Every command of Warren's, by what it is for.
COMMANDS: Final = {
    "Run Warren": {
        "up": "start all processes on this machine",
        "demo": "start Warren with a demo broker and traffic",
        "prepare": "migrate the database before starting a new version",
        "run": "run one process, for service managers and containers",
        "doctor": "check this installation and suggest fixes",
        "mcp": "run an MCP server for an AI assistant on standard input and output",
    },
    "Messages, rules and access": {
        "route": "show where a message would be routed",
        "definitions": "export, compare or import a broker's definitions",
        "load": "run a load test and report throughput and latency",
        "messages": "peek at, export or publish messages",
        "replay": "replay dead-lettered messages",
        "rules": "export, apply or test alert rules",
        "access": "check, audit and edit a broker's permissions",
    },
    "Users": {
        "user": "manage users, roles and passwords",
        "token": "create, list and revoke API tokens",
        "first_admin": "create the first administrator",
    },
    "Data and keys": {
        "backup": "back up all data to a file",
        "restore": "restore a backup",
        "move-to": "copy all data to a PostgreSQL database",
        "drop_future_history": "delete history stored while the clock was ahead",
        "make_key": "print a new encryption key for stored credentials",
        "rotate_keys": "re-encrypt stored credentials with the first key",
    },
}


def release() -> str:
    """Return Warren's name and version; those of a checkout stand in its pyproject.toml."""
    try:
        return f"Warren {version('warren')}"
    except PackageNotFoundError:
        project = tomllib.loads((BASE_DIR / "pyproject.toml").read_text())["project"]
        return f"Warren {project['version']}"


def overview() -> str:
    """Return the list of commands, each with what it does."""
    width = max(len(name) for names in COMMANDS.values() for name in names) + 3
    lines = [f"{release()}: the console for everyone who runs RabbitMQ.", "", f"Usage: {COMMAND} COMMAND [options]"]
    for heading, names in COMMANDS.items():
        lines += ["", heading, *(f"  {name:<{width}}{says}" for name, says in names.items())]
    return "\n".join([*lines, "", f"{COMMAND} COMMAND --help lists a command's options."])
