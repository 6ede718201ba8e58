"""Defines the command-line arguments of the commands that call the API."""

from argparse import ArgumentParser, BooleanOptionalAction
from collections.abc import Callable
from typing import Final

from brokers.cluster.probe.load.settings import NUMBERS, LoadTestSettings
from dashboard.integrations.cli import file_arguments
from dashboard.integrations.cli.access_arguments import add_access_arguments
from dashboard.integrations.cli.quantities import build_float_type, build_int_type

ALL_MESSAGES: Final = 1_000_000_000
CONNECTION_OPTIONS: Final = ("--url", "--token", "--ca-file")
CONNECTION_HELP: Final = (
    "To use a remote Warren, add --url URL or set WARREN_URL, and set WARREN_TOKEN to an API token. "
    "For a private CA, add --ca-file FILE."
)
ALLOW_POLICY_HINT: Final = "To allow the policy, use --allow-policy."
_ALLOW_POLICY: Final = "allow a temporary policy that raises a quorum queue's delivery limit"
_STATUSES: Final = ("unacknowledged", "acknowledged", "pending", "suppressed", "silenced", "expected", "resolved")
_BROKER: Final = "the broker's name in Warren"
_KEY: Final = "the problem's key, from `problems`"
_ALWAYS_JSON: Final = "has no effect: the output is always JSON"


def _add_brokers_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--json", action="store_true", help="print the REST API's items")


def _add_queues_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("--vhost", help="only queues in this vhost")
    parser.add_argument("--name", metavar="TEXT", help="only queues whose name contains this text")
    for flag, text in (("--include", "only these queues"), ("--exclude", "leave out these queues")):
        parser.add_argument(flag, action="append", metavar="PATTERNS", help=f"{text}, such as 'orders.*,billing'")
    parser.add_argument("--work-queues-only", action="store_true", help="skip dead-letter, retry and temporary queues")
    parser.add_argument("--dlq", action="store_true", help="only dead-letter queues")
    parser.add_argument("--backlog", action="store_true", help="only queues with ready messages")
    parser.add_argument("--no-consumers", action="store_true", help="only queues without consumers")
    parser.add_argument(
        "--sort",
        choices=("name", "ready", "unacked", "consumers", "lag"),
        default="name",
        help="the sort column; numbers are sorted highest first (default: name)",
    )
    parser.add_argument("--json", action="store_true", help="print the REST API's items")


def _add_queue_arguments(parser: ArgumentParser) -> None:
    _add_object_name_arguments(parser, "queue")
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_problems_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", nargs="?", help=f"{_BROKER} (default: all brokers)")
    parser.add_argument("--vhost", help="only problems in this vhost and those of the whole broker")
    parser.add_argument(
        "--severity", choices=("critical", "warning", "unknown", "notice"), help="only problems with this severity"
    )
    parser.add_argument("--status", choices=_STATUSES, help="default: unacknowledged and acknowledged problems")
    parser.add_argument(
        "--recommendations",
        choices=("include", "exclude", "only"),
        help="whether to list problems that need no action today (default: exclude, or include with --json)",
    )
    parser.add_argument("--own", action="store_true", help="list Warren's own problems instead of the brokers'")
    parser.add_argument("--json", action="store_true", help="print the REST API's items")


def _add_acknowledge_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", nargs="?", help=f"{_BROKER}; omit it with --own")
    parser.add_argument("key", help=_KEY)
    parser.add_argument("--own", action="store_true", help="acknowledge one of Warren's own problems")
    parser.add_argument("--comment", default="", help="such as who is working on it")
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_silence_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("key", help=_KEY)
    parser.add_argument(
        "--duration", type=build_int_type("s", positive=True), required=True, metavar="TIME", help="such as 2h"
    )
    parser.add_argument("--reason", required=True, help="why the problem can wait")
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_mark_deploy_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("text", help="what was deployed, such as 'billing 2.4.1'")
    parser.add_argument("--broker", help=f"{_BROKER} (default: all brokers)")
    parser.add_argument("--vhost", help="only this vhost of the broker")
    parser.add_argument("--queues", default="", metavar="PATTERN", help="only these queues, such as 'billing.*'")
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_search_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("terms", nargs="+", help="text, an ID or field:value")
    parser.add_argument("--broker", help=f"{_BROKER} (default: all brokers)")
    parser.add_argument("--vhost", help="only queues in this vhost")
    parser.add_argument("--queue", help="only this dead-letter queue and its archive")
    parser.add_argument(
        "--count", type=build_int_type(positive=True), default=20, help="the most messages to print (default: 20)"
    )
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_readiness_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("--target", metavar="VERSION", help="a release series, such as 4.2 (default: the newest)")
    parser.add_argument("--vhost", help="only objects in this vhost and those of the whole broker")
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_restart_check_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("node", nargs="?", help="such as rabbit@host (default: check each node)")
    parser.add_argument(
        "--allow-unreplicated", action="store_true", help="accept that queues with only one replica stop"
    )
    parser.add_argument("--json", action="store_true", help="print the REST API response")


def _add_messages_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    peek = verbs.add_parser("peek", help="print the first messages in a queue without removing them")
    peek.add_argument(
        "--count", type=build_int_type(), metavar="N", default=10, help="number of messages (default: 10)"
    )
    export = verbs.add_parser(
        "export", help="print all messages in a queue, in the format that `messages publish` reads"
    )
    export.add_argument(
        "--count", type=build_int_type(), metavar="N", default=ALL_MESSAGES, help="only the first N messages"
    )
    for reading in (peek, export):
        _add_object_name_arguments(reading, "queue")
        reading.add_argument("--json", action="store_true", help=_ALWAYS_JSON)
        reading.add_argument(
            "--allow-policy",
            action=BooleanOptionalAction,
            help=f"{_ALLOW_POLICY} while reading (default: on, except on an untested RabbitMQ, where messages over "
            "the limit are then archived)",
        )
        reading.add_argument(
            "--take",
            action="store_true",
            help="archive messages in Warren if requeuing would destroy them",
        )
        reading.add_argument(
            "--archive",
            action="store_true",
            help="move the messages from the queue to Warren's archive, which needs little broker memory",
        )
        reading.add_argument("--offset", default="", help="stream offset to start at: first, last, a number or a time")
    tail = verbs.add_parser("tail", help="print copies of messages as they are published")
    _add_tail_arguments(tail)
    copies = verbs.add_parser("copies", help="print, move or delete a queue's safety copies")
    for exporting in (export, copies):
        exporting.add_argument(
            "--masked",
            action="store_true",
            help="print a masked copy instead of failing if a message has masked values",
        )
    for reading in (peek, export, tail, copies):
        reading.add_argument(
            "--reveal",
            default="",
            metavar="REASON",
            help="print masked values, and record the reason in the audit log",
        )
    _add_object_name_arguments(copies, "queue")
    copies.add_argument("--replay", type=build_int_type(), metavar="ID", help="only the copies that this replay kept")
    action = copies.add_mutually_exclusive_group()
    action.add_argument("--move", action="store_true", help="move the copies to the archive, to search or replay them")
    action.add_argument(
        "--delete", type=build_int_type(), metavar="COUNT", help="delete the copies, unless there are more than COUNT"
    )
    publish = verbs.add_parser("publish", help="publish messages from stdin: an export, or a dump from another tool")
    _add_object_name_arguments(publish, "exchange")
    publish.add_argument("--key", help="the routing key for all messages (default: each message's own key)")
    publish.add_argument(
        "--expected-messages",
        type=build_int_type(),
        metavar="N",
        help="allow full queues to drop up to N messages to make room",
    )


def _add_tail_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("vhost", help="the vhost's name, such as /")
    parser.add_argument("name", help="the name of the queue, stream or exchange")
    parser.add_argument(
        "--exchange", dest="kind", action="store_const", const="exchange", default="queue", help="watch an exchange"
    )
    parser.add_argument("--search", default="", metavar="QUERY", help="only messages that match: text or field:value")
    parser.add_argument("--count", type=build_int_type(positive=True), metavar="N", help="stop after N messages")
    parser.add_argument(
        "--duration",
        type=build_int_type("s", positive=True),
        default="15m",
        metavar="TIME",
        help="stop after this time, at most 1h (default: 15m)",
    )
    parser.add_argument("--dry-run", action="store_true", help="only show what the tap would see, and its risks")
    parser.add_argument("--json", action="store_true", help=_ALWAYS_JSON)


def _add_replay_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("vhost", help="the vhost's name, such as /")
    parser.add_argument("queue", help="the queue's name")
    target = parser.add_mutually_exclusive_group()
    target.add_argument(
        "--to-own-queue", action="store_true", help="send each message only to the queue in which it failed (default)"
    )
    target.add_argument(
        "--to-original-exchange",
        action="store_true",
        help="publish each message to its original exchange, so that every matching queue receives it again",
    )
    target.add_argument("--to-queue", metavar="NAME", help="send all messages to this queue")
    target.add_argument("--to-exchange", metavar="NAME", help="send all messages to this exchange")
    parser.add_argument("--key", help="the routing key for --to-exchange (default: each message's own key)")
    parser.add_argument("--no-undo", action="store_true", help="keep no undo copies of the replayed messages")
    parser.add_argument(
        "--keep-routing-key",
        action=BooleanOptionalAction,
        help="if the target is a queue, deliver the original routing key (default: yes)",
    )
    parser.add_argument(
        "--doesnt-retry",
        action="append",
        default=[],
        metavar="QUEUE",
        help="save that this queue's consumer doesn't retry through the exchange that it received (repeatable)",
    )
    for flag, description in (
        ("--reset-header", "set this numeric header to 0; a.b is a field of a table header"),
        ("--remove-header", "remove this header"),
        ("--keep-header", "ignore the queue's saved edit of this header"),
    ):
        parser.add_argument(flag, action="append", default=[], metavar="NAME", help=f"{description} (repeatable)")
    parser.add_argument("--to-vhost", metavar="VHOST", help="the target vhost (default: the source vhost)")
    parser.add_argument("--to-broker", metavar="BROKER", help="the target broker (default: the source broker)")
    parser.add_argument(
        "--from-archive",
        action=BooleanOptionalAction,
        help="replay the queue's archived messages (default: if Warren has collected its messages)",
    )
    parser.add_argument(
        "--group", action="append", metavar="KEY", help="only this failure group, from `queue` (repeatable)"
    )
    parser.add_argument("--first", type=build_int_type(), metavar="N", help="only the first N messages")
    parser.add_argument("--rate", type=build_float_type("/s"), metavar="R", help="at most R messages per second")
    parser.add_argument(
        "--often", action="store_true", help="include messages that were already replayed 3 or more times"
    )
    parser.add_argument(
        "--pause-on-failures", action=BooleanOptionalAction, help="pause if too many messages fail again (default: yes)"
    )
    backlog = parser.add_mutually_exclusive_group()
    backlog.add_argument(
        "--max-backlog",
        type=build_int_type(positive=True),
        metavar="N",
        help="keep at most N replayed messages waiting for a target's consumers (default: 500)",
    )
    backlog.add_argument(
        "--no-max-backlog", action="store_true", help="send regardless of the target's consumers, TTL and expiry"
    )
    parser.add_argument(
        "--wait",
        type=build_int_type("seconds", positive=True),
        metavar="SECONDS",
        help="after sending, wait this long for consumers to process the messages, and exit with 1 unless they did",
    )
    parser.add_argument(
        "--allow-policy",
        action=BooleanOptionalAction,
        help=f"{_ALLOW_POLICY} for the dry run and the outcome (default: yes)",
    )
    parser.add_argument("--dry-run", action="store_true", help="only print the planned destinations, as JSON")
    parser.add_argument(
        "--confirmation",
        default="",
        metavar="TOKEN",
        help="the token from a dry run; replays at most the messages it counted, "
        "and with --no-max-backlog, even if a target queue is full",
    )
    parser.add_argument("--json", action="store_true", help=_ALWAYS_JSON)


def _add_route_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("vhost", help="the vhost's name, such as /")
    parser.add_argument("exchange", help="amq.default or empty for the default exchange")
    parser.add_argument("key", help="the routing key")
    parser.add_argument("--headers", default="", metavar="JSON", help='such as {"region": "eu"}')
    parser.add_argument("--json", action="store_true", help="print the response of GET /brokers/{id}/route")


def _add_load_arguments(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("broker", help=_BROKER)
    add("--vhost", default="/", help="the vhost for the temporary queue")
    for name, number in NUMBERS.items():
        says = f"{number.label}. {number.hint} Default: %(default)s."
        add(
            *number.flags,
            dest=name,
            type=build_int_type(number.unit),
            default=getattr(LoadTestSettings(), name),
            help=says,
        )
    add("-a", "--autoack", dest="auto_ack", action="store_true", help="consume without acknowledgments")
    add("-f", "--flag", choices=["persistent"], help="publish persistent messages")
    add("-d", "--id", dest="label", default="", help="a label for this run")
    add("-u", "--queue", help="ignored: the test always declares its own queue")
    add("-qq", "--quorum-queue", action="store_true", help="use a quorum queue instead of a classic one")
    add(
        "--production",
        default="",
        metavar="NAME",
        help="the broker's name again, to confirm a test on a production broker",
    )


def _add_api_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("path", help="a route under /api/v1, such as brokers/prod/connections")
    parser.add_argument(
        "-X",
        "--method",
        type=str.upper,
        choices=("GET", "POST", "PUT", "PATCH", "DELETE"),
        help="default: POST with fields or --input, and otherwise GET",
    )
    for *flags, text in (
        ("-f", "--raw-field", "a string in the JSON body; with GET, DELETE or --input, a query parameter"),
        ("-F", "--field", "like -f, but a value that is valid JSON keeps its type"),
    ):
        parser.add_argument(*flags, action="append", default=[], metavar="NAME=VALUE", help=f"{text} (repeatable)")
    parser.add_argument("--input", metavar="FILE", help="the request body, or - for standard input")
    parser.add_argument("--paginate", action="store_true", help="print the items of all pages as one array")


def _add_object_name_arguments(parser: ArgumentParser, kind: str) -> None:
    parser.add_argument("broker", help=_BROKER)
    parser.add_argument("vhost", help="the vhost's name, such as /")
    parser.add_argument(kind, help="empty for the default exchange" if kind == "exchange" else None)


# Each command has a module of the same name in this package, with a function `run(client, options)`.
PARSERS: Final[dict[str, Callable[[ArgumentParser], None]]] = {
    "brokers": _add_brokers_arguments,
    "queues": _add_queues_arguments,
    "queue": _add_queue_arguments,
    "problems": _add_problems_arguments,
    "acknowledge": _add_acknowledge_arguments,
    "silence": _add_silence_arguments,
    "mark_deploy": _add_mark_deploy_arguments,
    "readiness": _add_readiness_arguments,
    "restart_check": _add_restart_check_arguments,
    "messages": _add_messages_arguments,
    "search": _add_search_arguments,
    "replay": _add_replay_arguments,
    "rules": file_arguments.add_rules_arguments,
    "definitions": file_arguments.add_definitions_arguments,
    "teams": file_arguments.add_teams_arguments,
    "dashboards": file_arguments.add_dashboards_arguments,
    "access": add_access_arguments,
    "route": _add_route_arguments,
    "load": _add_load_arguments,
    "api": _add_api_arguments,
}
