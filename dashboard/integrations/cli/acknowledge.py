"""Implements the `warren acknowledge` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client, quote_path_segment
from dashboard.integrations.cli.output import CliError, print_json, print_line


def run(client: Client, options: Namespace) -> int:
    if options.own == (options.broker is not None):
        raise CliError("Enter a broker and a key. For one of Warren's own problems, enter --own and a key.")
    owner = "/system" if options.own else f"/brokers/{client.find_broker_id(options.broker)}"
    path = f"{owner}/problems/{quote_path_segment(options.key)}/acknowledge"
    problem = client.post(path, {"comment": options.comment})
    if options.json:
        print_json(problem)
    else:
        print_line(f"Acknowledged: {problem['title']}")
    return 0
