"""Implements the `warren silence` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client, quote_path_segment
from dashboard.integrations.cli.output import print_json, print_line


def run(client: Client, options: Namespace) -> int:
    path = f"/brokers/{client.find_broker_id(options.broker)}/problems/{quote_path_segment(options.key)}/silence"
    silence = client.post(path, {"ends": f"now+{options.duration}s", "reason": options.reason})
    if options.json:
        print_json(silence)
    else:
        print_line(f"Silence {silence['id']} lasts until {silence['ends_at']}: {silence['problem']}")
    return 0
