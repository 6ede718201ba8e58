"""Implements the `warren mark_deploy` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import print_json, print_line


def run(client: Client, options: Namespace) -> int:
    broker_id = None if options.broker is None else client.find_broker_id(options.broker)
    scope = {"broker_id": broker_id, "vhost": options.vhost, "queues": options.queues}
    note = client.post("/annotations", {"kind": "deploy", "text": options.text, **scope})
    if options.json:
        print_json(note)
    else:
        print_line(f"Marked deploy {note['id']} at {note['at']}: {note['text']}")
    return 0
