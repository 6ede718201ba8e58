"""Implements the `warren route` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import Json, print_json, print_line

_DEFAULT_EXCHANGE = "the default exchange"


def run(client: Client, options: Namespace) -> int:
    query = {name: getattr(options, name) for name in ("vhost", "exchange", "key", "headers")}
    route = client.get(f"/brokers/{client.find_broker_id(options.broker)}/route", **query)
    (print_json if options.json else _print_route)(route)
    return int(not route["queues"])


def _print_route(route: Json) -> None:
    if not route["queues"]:
        print_line("The message would not reach any queue.")
    for arrival in route["reached"]:
        print_line(f"{arrival['queue']}  {', then '.join(map(_describe_step, arrival['steps']))}")
        for detail in arrival["dead_lettering"]:
            print_line(f"    {detail}")
    if omitted := len(route["queues"]) - len(route["reached"]):
        print_line(f"{omitted} more queues. Use --json to list all.")
    for miss in route["nearest"]:
        source = miss["exchange"] or _DEFAULT_EXCHANGE
        condition = f" ({miss['condition']})" if miss["condition"] else ""
        print_line(f"not routed to {miss['destination']} from {source}{condition}: {miss['why']}")


def _describe_step(step: Json) -> str:
    if step["alternate"]:
        return f"via the alternate exchange of {step['exchange']}"
    return f"via {step['exchange'] or _DEFAULT_EXCHANGE} ({step['condition'] or 'any key'})"
