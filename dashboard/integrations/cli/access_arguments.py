"""Defines the arguments of `warren access`."""

import argparse
import re
from typing import Final

from brokers.rabbitmq.permissions.question import OPERATIONS
from dashboard.integrations.cli.quantities import build_int_type

SEVERITIES: Final = ("notice", "warning", "critical")
_VERSION: Final = re.compile(r"[0-9]+(\.[0-9]+)*([-+~].*)?", re.ASCII)


def add_access_arguments(parser: argparse.ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    may = verbs.add_parser(
        "may",
        help="check one operation; exit status 0: allowed, 1: denied, 2: undecidable, 3: error",
    )
    may.add_argument("user", help="the RabbitMQ user")
    may.add_argument("vhost", help="the vhost's name, such as /")
    may.add_argument("operation", help=", ".join(OPERATIONS))
    may.add_argument("arguments", nargs="*", metavar="NAME=VALUE", help="such as queue=orders routing_key=eu")
    ask = verbs.add_parser("ask", help="check operations from stdin, one JSON object per line")
    findings = verbs.add_parser("findings", help="list permission findings")
    findings.add_argument(
        "--fail-on",
        choices=SEVERITIES,
        help="exit with 1 if a finding has this severity or higher",
    )
    findings.add_argument("--json", action="store_true", help="print one JSON object per line")
    for verb in (may, ask, findings):
        where = verb.add_mutually_exclusive_group(required=True)
        where.add_argument("--broker", help="a broker's name in Warren")
        where.add_argument("--definitions", metavar="FILE", help="a definitions file, or another file with permissions")
        verb.add_argument(
            "--rabbitmq",
            default="",
            type=_validate_version,
            metavar="VERSION",
            help="with a file: the version of the broker that will import it, e.g. 4.3.6 (default: the file's)",
        )
        verb.add_argument(
            "--erlang",
            default="",
            type=_validate_version,
            metavar="VERSION",
            help="with a file: the Erlang version of that broker, e.g. 29 (default: the newest)",
        )
    export = verbs.add_parser("export", help="print users, permissions and limits as YAML, without secrets")
    export.add_argument("broker", help="the broker's name in Warren")
    edit = verbs.add_parser("apply", help="edit a broker's users, vhosts, permissions and limits from a file")
    edit.add_argument("broker", help="the broker's name in Warren")
    edit.add_argument("plan", metavar="FILE", help="a file in the format of `access export`, or a JSON list of edits")
    edit.add_argument("--check", action="store_true", help="only list the differences, and exit with 1 if there is one")
    edit.add_argument("--prune", action="store_true", help="remove permissions, tags and limits that the file omits")
    edit.add_argument(
        "--revoke", action="append", default=[], metavar="USER", help="prune this unlisted user even if it is connected"
    )
    edit.add_argument(
        "--passwords",
        metavar="FILE",
        help="save generated passwords in this new file; - prints those of a list of edits",
    )
    edit.add_argument("--dry-run", action="store_true", help="only show what would change")
    edit.add_argument(
        "--close-connections",
        action="store_true",
        help="close all affected connections, not only the revoked ones; exit with 1 if one stays open",
    )
    edit.add_argument(
        "--expected-messages",
        type=build_int_type(),
        metavar="N",
        help="change nothing if the queues to delete hold more than N messages, or an unknown number",
    )


def _validate_version(text: str) -> str:
    if text and not _VERSION.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a valid version. Use a format such as 4.3.6 or 29.")
    return text
