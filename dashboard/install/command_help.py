"""The output of `--help` and `--version`.

This module doesn't use Django, so that showing help needs no settings and creates no files.
"""

import textwrap
from typing import Final

from dashboard.core.config.data_folder import COMMAND
from dashboard.core.version import get_version
from dashboard.integrations.cli.arguments import CONNECTION_HELP, PARSERS

_REPAIR: Final = "Repair"
# All of Warren's commands, grouped by purpose.
COMMANDS: Final = {
    "Run Warren": {
        "up": "start all processes on this machine",
        "demo": "start Warren with a demo broker and traffic",
        "prepare": "migrate the database before starting a new version",
        "run": "run one process, for service managers and containers",
        "doctor": "check this installation and suggest fixes",
        "mcp": "run an MCP server for an AI assistant on standard input and output",
        "completion": "print a script for shell completion",
    },
    "Monitor": {
        "brokers": "list brokers",
        "queues": "list a broker's queues",
        "queue": "show one queue's status and failure groups",
        "problems": "list open problems",
        "acknowledge": "acknowledge a problem",
        "silence": "silence a problem",
        "mark_deploy": "mark a deploy on the timeline",
        "search": "find a failed message",
        "readiness": "check what a RabbitMQ upgrade would break",
        "restart_check": "check whether a node is safe to restart",
    },
    "Messages, rules and access": {
        "route": "show where a message would be routed",
        "definitions": "export, compare or import a broker's definitions",
        "load": "run a load test and report throughput and latency",
        "messages": "peek at, export or publish messages",
        "replay": "replay dead-lettered messages",
        "rules": "export, apply or test alert rules",
        "teams": "export or apply teams and the queues they own",
        "dashboards": "export or apply dashboards",
        "access": "check, audit and edit a broker's permissions",
        "api": "call any route of the REST API",
    },
    "Users": {
        "user": "manage users, roles and passwords",
        "token": "create, list and revoke API tokens",
        "reset_second_factor": "remove the second factor of a locked-out user",
        "first_admin": "create the first administrator",
    },
    "Data and keys": {
        "backup": "back up all data to a file",
        "restore": "restore a backup",
        "move-to": "copy all data to a PostgreSQL database",
        "make_key": "print a new encryption key for stored credentials",
        "rotate_keys": "re-encrypt stored credentials with the first key",
    },
    _REPAIR: {
        "compact_database": "remove the remains of erased messages",
        "drop_future_history": "delete history stored while the clock was ahead",
        "resend_audit": "forward audit log entries again",
    },
}


def get_version_string() -> str:
    return f"Warren {get_version()}"


def format_command_overview(*, include_repair: bool) -> str:
    width = max(len(name) for names in COMMANDS.values() for name in names) + 3
    lines = [
        f"{get_version_string()}: the console for everyone who runs RabbitMQ.",
        "",
        f"Usage: {COMMAND} COMMAND [options]",
    ]
    for heading, names in COMMANDS.items():
        if include_repair or heading != _REPAIR:
            lines += ["", heading, *(f"  {name:<{width}}{says}" for name, says in names.items())]
    lines += ["", *textwrap.wrap(f"{CONNECTION_HELP} Remote commands: {', '.join(PARSERS)}.", 100), ""]
    lines.append(f"{COMMAND} COMMAND --help lists a command's options. {COMMAND} help --all adds the repair commands.")
    return "\n".join(lines)
