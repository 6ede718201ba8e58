"""Implements the `warren search` command."""

import re
from argparse import Namespace
from collections.abc import Iterator

from brokers.core.units.plurals import format_message_count
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, Json, print_json, print_table, print_to_stderr

_STATES = {"queued": "in the dead-letter queue", "archived": "in the archive", "gone": "missing from its queue"}


def run(client: Client, options: Namespace) -> int:
    found = client.get(
        "/messages/search",
        q=" ".join(map(_restore_quotes, options.terms)),
        broker=None if options.broker is None else client.find_broker_id(options.broker),
        vhost=options.vhost,
        queue=options.queue,
        page_size=options.count,
    )
    if options.json:
        print_json(found)
    elif found["items"]:
        print_table(
            ("QUEUE", "EVENT", "TIME", "DETAILS"), [row for one in found["items"] for row in _iter_rows(client, one)]
        )
    if not any(found[name] for name in ("total", "searched", "oldest_scan_at", "not_searched")):
        raise CliError("Nothing was searched: no dead-letter queue with messages matches. Check --vhost and --queue.")
    shown = f", showing {len(found['items']):,}" if len(found["items"]) < found["total"] else ""
    oldest = f" The oldest peek is from {found['oldest_scan_at']}." if found["oldest_scan_at"] else ""
    print_to_stderr(f"Searched {format_message_count(found['searched'])} and found {found['total']:,}{shown}.{oldest}")
    if found["searched_in_part"]:
        print_to_stderr(f"Too large to search completely: {format_message_count(found['searched_in_part'])}.")
    for gap in found["not_searched"]:
        count = format_message_count(gap["messages"]) if gap["messages"] else "any new messages"
        place = f"{'the archive of ' if gap['archived'] else ''}{_format_queue(client, gap)}"
        print_to_stderr(f"Not searched: {count} in {place}. {gap['detail']}.")
    return int(not found["total"])


def _restore_quotes(term: str) -> str:
    """Quote the value in `city:New York` again, after the shell has removed the quotes."""
    return re.sub(r'^([^\s:"]+):([^\s:"]+ [^:"]+)$', r'\1:"\2"', term)


def _iter_rows(client: Client, message: Json) -> Iterator[tuple[str, ...]]:
    state = _STATES.get(message["state"], message["state"].replace("_", " "))
    yield _format_queue(client, message), state, "", message["preview"]
    for event in message["story"]:
        by_whom = f" by {event['by']}" if event["by"] else ""
        yield "", event["kind"].replace("_", " ") + by_whom, event["at"] or "", event["text"]


def _format_queue(client: Client, item: Json) -> str:
    return f"{client.broker_names.get(item['broker_id'], item['broker_id'])} {item['vhost']} {item['queue']}"
