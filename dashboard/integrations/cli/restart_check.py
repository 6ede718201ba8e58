"""Implements the `warren restart_check` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import CliError, print_json, print_line


def run(client: Client, options: Namespace) -> int:
    path = f"/brokers/{client.find_broker_id(options.broker)}/restart-check"
    report = client.get(path, allow_unreplicated=options.allow_unreplicated)
    nodes = [node for node in report["nodes"] if options.node in {None, node["name"]}]
    if not nodes:
        names = ", ".join(node["name"] for node in report["nodes"])
        raise CliError(f"There is no node named {options.node}. Available nodes: {names}.")
    if options.json:
        print_json(report | {"nodes": nodes})
    else:
        for node in nodes:
            print_line(f"{node['name']}: {node['verdict']}. {node['reason']}")
            for queue in node["queues"]:
                print_line(
                    f"  {queue['name']} (vhost {queue['vhost']}, {queue['type']}, replicas: {len(queue['members'])})"
                )
    return int(any(node["verdict"] != "safe" for node in nodes))
