"""Implements `warren messages peek`, and prints the messages of a local export."""

from argparse import Namespace
from collections.abc import Iterable
from typing import Final, NamedTuple

from brokers.core.units.plurals import format_message_count
from dashboard.integrations.cli.arguments import ALLOW_POLICY_HINT
from dashboard.integrations.cli.client import ApiError, Client, quote_path_segment
from dashboard.integrations.cli.output import CliError, Json, print_json, print_to_stderr
from dashboard.integrations.cli.tail import print_tail

MAX_PEEK: Final = 1000
_DETAILS: Final = ("position", "offset", "redelivered", "delivery_count", "inbox_id", "decoded")
_MESSAGE: Final = ("exchange", "routing_key", "properties", "headers", "body_encoding", "body")


class ReadMessage(NamedTuple):
    """`exported` is in the format that `warren messages publish` reads. `details` has the fields that a peek adds."""

    exported: Json
    details: Json
    is_masked: bool


class ReadResult(NamedTuple):
    """The messages that were read. `incomplete_reason` is empty unless some requested messages were not read."""

    messages: Iterable[ReadMessage]
    archived_count: int
    incomplete_reason: str
    notes: Iterable[str]


def run(client: Client, options: Namespace) -> int:
    if options.verb == "tail":
        return print_tail(client, options)
    return print_messages(_peek(client, options), options)


def print_messages(result: ReadResult, options: Namespace) -> int:
    """Print the messages to standard output as JSON lines, and notes to standard error."""
    count = masked = 0
    for exported, details, is_masked in result.messages:
        names = () if options.verb == "export" else _DETAILS
        print_json({name: details[name] for name in names if details[name] is not None} | exported, indent=None)
        count, masked = count + 1, masked + is_masked
    if masked:
        print_to_stderr(
            f"Masked values in {format_message_count(masked)}. "
            "To print messages that you can publish again, use --reveal REASON."
        )
    is_archive_unexpected = bool(result.archived_count) and not (options.take or options.archive)
    if result.archived_count:
        reason = ", because requeuing was not safe" if is_archive_unexpected else ""
        print_to_stderr(f"Archived {result.archived_count:,} of {format_message_count(count)} in Warren{reason}.")
    for note in filter(None, result.notes):
        print_to_stderr(note)
    if result.incomplete_reason:
        print_to_stderr(f"Not all messages were read. {result.incomplete_reason}")
    return int(bool(result.incomplete_reason) or is_archive_unexpected)


def _peek(client: Client, options: Namespace) -> ReadResult:
    if options.verb != "peek":
        raise CliError(f"“messages {options.verb}” works only on Warren's machine. Use the web UI or the REST API.")
    if options.take or options.archive:
        flag = "--take" if options.take else "--archive"
        raise CliError(f"{flag} works only on Warren's machine. Archive the messages in the web UI.")
    if not 1 <= options.count <= MAX_PEEK:
        raise CliError(f"--count must be between 1 and {MAX_PEEK:,}.")
    queue = f"{quote_path_segment(options.vhost)}/{quote_path_segment(options.queue)}"
    path = f"/brokers/{client.find_broker_id(options.broker)}/queues/{queue}/messages"
    query = {name: getattr(options, name) for name in ("count", "offset", "reveal")}
    if options.allow_policy is not None:
        # The client omits a parameter that is False.
        query["allow_policy"] = "true" if options.allow_policy else "false"
    try:
        response = client.get(path, **query)
    except ApiError as error:
        if "allow_policy" in error.errors:
            raise CliError(f"{error.errors['allow_policy']} {ALLOW_POLICY_HINT}") from error
        if "Archive them" in str(error):
            raise CliError(f"{error} Use --take on Warren's machine.") from error
        raise
    messages = response["messages"]
    archived = sum(message["inbox_id"] is not None for message in messages)
    empty_note = "" if messages or response["fewer"] else "The queue has no ready messages."
    notes = (response["plan"]["left_on_broker"], response["collected_note"] or empty_note)
    return ReadResult(map(_convert_api_message, messages), archived, response["fewer"], notes)


def _convert_api_message(message: Json) -> ReadMessage:
    details = message | {"decoded": message["decoded"] and message["decoded"]["value"]}
    return ReadMessage({name: message[name] for name in _MESSAGE}, details, bool(message["masked"]))
