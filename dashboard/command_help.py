"""What `--help` and `--version` print. No Django: asking for help must need no settings and make no files."""

from __future__ import annotations

import tomllib
from importlib.metadata import PackageNotFoundError, version
from typing import Final

from dashboard.data_folder import BASE_DIR, COMMAND

# Every command of Warren's, by what it is for.
COMMANDS: Final = {
    "Run Warren": {
        "up": "start everything on this machine",
        "demo": "start everything with a RabbitMQ of its own and traffic on it",
        "prepare": "bring the database up to date before a new version starts",
        "run": "run one kind of process, for service managers and containers",
        "doctor": "say what is wrong with this installation, and what to do",
        "mcp": "answer an AI assistant’s questions, over standard input and output",
    },
    "Messages, rules and access": {
        "route": "say where a message would go",
        "definitions": "export, compare or import a broker's definitions",
        "load": "send many messages through a broker, and say how long they take",
        "messages": "look at the messages of a queue, export them, or publish some",
        "replay": "send dead letters back to work",
        "rules": "keep alert rules in a file, apply it, or test it on the history",
        "access": "say who may do what on a broker, and change it",
    },
    "People": {
        "user": "list, add and deactivate people, and give temporary passwords",
        "token": "create, list and revoke API tokens",
        "first_admin": "make the administrator of an empty installation",
    },
    "Data and keys": {
        "backup": "write everything that is stored to a file",
        "restore": "read a backup",
        "move-to": "copy everything to a PostgreSQL database",
        "drop_future_history": "delete what was stored while the clock was ahead",
        "make_key": "print a new key for stored credentials",
        "rotate_keys": "encrypt stored credentials under the first key",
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
