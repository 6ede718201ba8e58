"""Defines the arguments of the commands that only run locally. `--help` imports this module without Django's setup."""

from argparse import ArgumentParser
from collections.abc import Callable
from typing import Final

from dashboard.integrations.cli.quantities import build_float_type, build_int_type

ROLES: Final = ("viewer", "operator", "administrator")
PROCESSES: Final = ("web", "worker", "jobs", "beat")
RESTORE_FLAGS: Final = {
    "replace": "replace the existing data, but keep its revocations, audit log and archived messages",
    "discard_unreadable": "if a key is lost, restore without the secrets that no key decrypts",
    "undo_revocations": "restore users, passwords, tokens and roles exactly as in the backup, even if revoked since",
    "ignore_damage": "with --replace, rebuild a damaged database even if its revocations or audit log can't be read",
}


def _add_confirmation_option(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--expected-messages",
        type=int,
        default=0,
        metavar="N",
        help="confirm the deletion of exactly N stored messages; without it, the command lists them and stops",
    )


def _add_backup_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("file", help="the file to write, or - for standard output; overwrites an existing backup")


def _add_completion_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("shell", choices=("bash", "zsh", "fish"))


def _add_demo_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--compose-host",
        default="",
        metavar="HOST",
        help="for docker/compose.yaml: use its RabbitMQ on this host, and keep Warren's settings and data folder",
    )


def _add_drop_future_history_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--yes", action="store_true", help="delete the history; without this flag, only list the affected brokers"
    )


def _add_mcp_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--user", required=True, help="the user whose permissions the assistant gets")
    parser.add_argument(
        "--may-act",
        action="store_true",
        help="also allow replaying and purging messages, each after a dry run",
    )


def _add_move_to_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("url", help="such as postgres://user:password@host/name")
    parser.add_argument(
        "--replace",
        action="store_true",
        help="replace the target's data, but keep its revocations, audit log and archived messages",
    )


def _add_prepare_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--wait",
        type=build_float_type("seconds"),
        default=0,
        metavar="SECONDS",
        help="how long to wait for the database, for Redis and for another version to stop; "
        "if not set, an unusable Redis is only a warning",
    )
    parser.add_argument(
        "--skip-migration",
        action="store_true",
        help="if the database needs migrating, only check the settings and keys",
    )
    parser.add_argument(
        "--files-only",
        action="store_true",
        help="only collect static files; no database required",
    )


def _add_resend_audit_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--since", metavar="TIME", help="the first day or time, in UTC (default: all entries)")


def _add_reset_second_factor_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("username", help="the user's name in Warren")


def _add_restore_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("file", help="a backup file, or - for standard input")
    for name, text in RESTORE_FLAGS.items():
        parser.add_argument(f"--{name.replace('_', '-')}", action="store_true", help=text)
    _add_confirmation_option(parser)


def _add_rotate_keys_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--discard-unreadable",
        action="store_true",
        help="if a key is lost, permanently delete the secrets that no key decrypts",
    )
    _add_confirmation_option(parser)


def _add_run_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("process", choices=PROCESSES)


def _add_token_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    create = verbs.add_parser("create", help="create a token and print it on its own line")
    create.add_argument("--user", required=True, help="the user who owns the token")
    create.add_argument("--name", default="command line", help="what the token is for")
    create.add_argument(
        "--days", type=build_int_type("days"), default=0, help="days until the token expires; 0 for no expiration"
    )
    create.add_argument(
        "--role",
        choices=ROLES,
        default="administrator",
        help="the token's highest role (viewer is read-only); a token never has more permissions than its owner",
    )
    create.add_argument("--broker", help="limit the token to this broker")
    create.add_argument("--team", help="limit the token to this team's queues")
    create.add_argument(
        "--allow-message-loss",
        action="store_true",
        help="let gateway requests destroy messages as a side effect, such as by publishing to a full queue",
    )
    listing = verbs.add_parser("list", help="list tokens by prefix")
    listing.add_argument("--user", help="list only this user's tokens")
    revoke = verbs.add_parser("revoke", help="revoke a token")
    revoke.add_argument("token", help="the token, or the prefix that `list` shows")


def _add_user_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("list", help="list users and their grants")
    for verb, text in (
        ("add", "add a user and print a temporary password"),
        ("grant", "grant a role on a scope, replacing any existing role on that scope"),
    ):
        granting = verbs.add_parser(verb, help=text)
        granting.add_argument("username", help="the user's name in Warren")
        granting.add_argument("--role", choices=ROLES, default="viewer")
        granting.add_argument("--broker", help="a broker's name (default: all brokers)")
        granting.add_argument(
            "--vhosts", default="", help="a pattern that matches the whole vhost name, such as tenant-*"
        )
        granting.add_argument("--team", help="limit an operator to this team's queues")
        granting.add_argument(
            "--may",
            default="",
            metavar="PERMISSIONS",
            help=(
                "comma-separated operator permissions: look (peek), replay, purge (messages), close (connections), "
                "reveal (masked data)"
            ),
        )
        if verb == "add":
            granting.add_argument("--service", action="store_true", help="add a service account, with no password")
    for verb, text in (
        ("password", "print a new temporary password and unlock the account"),
        ("deactivate", "block a user from signing in"),
        ("activate", "reactivate a user"),
    ):
        verbs.add_parser(verb, help=text).add_argument("username", help="the user's name in Warren")


LOCAL_PARSERS: Final[dict[str, Callable[[ArgumentParser], None]]] = {
    "backup": _add_backup_arguments,
    "completion": _add_completion_arguments,
    "demo": _add_demo_arguments,
    "drop_future_history": _add_drop_future_history_arguments,
    "mcp": _add_mcp_arguments,
    "move-to": _add_move_to_arguments,
    "prepare": _add_prepare_arguments,
    "resend_audit": _add_resend_audit_arguments,
    "reset_second_factor": _add_reset_second_factor_arguments,
    "restore": _add_restore_arguments,
    "rotate_keys": _add_rotate_keys_arguments,
    "run": _add_run_arguments,
    "token": _add_token_arguments,
    "user": _add_user_arguments,
}
