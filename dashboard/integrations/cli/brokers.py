"""Implements the `warren brokers` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import NO_BROKERS, Client
from dashboard.integrations.cli.output import print_json, print_table, print_to_stderr
from dashboard.integrations.cli.values import UNKNOWN, format_metric


def run(client: Client, options: Namespace) -> int:
    if options.json:
        print_json(client.brokers)
    elif not client.brokers:
        print_to_stderr(NO_BROKERS)
    else:
        rows = [
            (
                broker["name"],
                broker["state"]["condition"],
                broker["version"] or UNKNOWN,
                *(format_metric(broker, name) for name in ("queues", "ready", "unacked")),
            )
            for broker in client.brokers
        ]
        headers = ("BROKER", "STATE", "VERSION", "QUEUES", "READY", "UNACKED")
        print_table(headers, rows, numeric=headers[3:])
    return 0
