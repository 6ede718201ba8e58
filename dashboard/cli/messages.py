"""Runs the `warren messages peek` command against a remote Warren server."""

from __future__ import annotations

from argparse import Namespace
from typing import Final

from dashboard.cli.client import Client, Json, quote_path_segment
from dashboard.cli.output import CliError, print_json, print_to_stderr
from dashboard.cli.reports import describe_masked_messages, format_message_count

_MAX_COUNT: Final = 1000
_DETAILS: Final = ("position", "offset", "redelivered", "delivery_count", "inbox_id", "decoded")
_MESSAGE: Final = ("exchange", "routing_key", "properties", "headers", "body_encoding", "body")


def run(client: Client, options: Namespace) -> int:
    if options.verb not in {"look", "peek"}:
        raise CliError(f"“messages {options.verb}” works only on Warren's machine. Use the web UI or the REST API.")
    if options.take or options.archive:
        flag = "--take" if options.take else "--archive"
        raise CliError(f"{flag} works only on Warren's machine. Archive the messages in the web UI.")
    if not 1 <= options.count <= _MAX_COUNT:
        raise CliError(f"--count must be between 1 and {_MAX_COUNT:,}.")
    queue = f"{quote_path_segment(options.vhost)}/{quote_path_segment(options.queue)}"
    path = f"/brokers/{client.find_broker_id(options.broker)}/queues/{queue}/messages"
    response = client.get(path, count=options.count, offset=options.offset, reveal=options.reveal)
    messages = response["messages"]
    for message in messages:
        print_json(_format_message_for_output(message), indent=None)
    if masked := sum(bool(message["masked"]) for message in messages):
        print_to_stderr(describe_masked_messages(masked))
    if archived := sum(message["inbox_id"] is not None for message in messages):
        print_to_stderr(f"Archived {format_message_count(archived)} in Warren, because requeuing was not safe.")
    if response["plan"]["left_on_broker"]:
        print_to_stderr(response["plan"]["left_on_broker"])
    if response["fewer"]:
        print_to_stderr(f"Not all messages were read. {response['fewer']}")
    elif not messages:
        print_to_stderr("The queue has no ready messages.")
    return int(bool(response["fewer"] or archived))


def _format_message_for_output(message: Json) -> Json:
    """Convert a message from the REST API's format to the format that `warren messages publish` reads."""
    values = message | {"decoded": message["decoded"] and message["decoded"]["value"]}
    details = {name: values[name] for name in _DETAILS if values[name] is not None}
    return details | {name: message[name] for name in _MESSAGE}
