"""Implements the `warren queue` command."""

from argparse import Namespace

from brokers.core.text.formats import format_per_second
from dashboard.core.config.data_folder import COMMAND
from dashboard.integrations.cli.client import Client, quote_path_segment
from dashboard.integrations.cli.output import Json, print_json, print_line, print_table, print_to_stderr
from dashboard.integrations.cli.problems import print_problems
from dashboard.integrations.cli.values import UNKNOWN, format_lag, format_metric, warn_if_broker_data_is_stale


def run(client: Client, options: Namespace) -> int:
    broker_id = client.find_broker_id(options.broker)
    path = f"/brokers/{broker_id}/queues/{quote_path_segment(options.vhost)}/{quote_path_segment(options.queue)}"
    queue = client.get(path)
    if options.json:
        print_json(queue)
    else:
        _print_status(queue)
        _print_problems(client, queue)
        _print_failure_groups(client, queue, path)
    warn_if_broker_data_is_stale(client, broker_id)
    return 0


def _print_status(queue: Json) -> None:
    values = {
        "Status": ", ".join(badge["label"] for badge in queue["badges"]) or queue["state"],
        "Type": queue["type"] or UNKNOWN,
        "Ready": format_metric(queue, "ready"),
        "Unacked": format_metric(queue, "unacked"),
        "Consumers": format_metric(queue, "consumers"),
        "Consumer lag": format_lag(queue),
        "Published": format_metric(queue, "publish_rate", format_per_second),
        "Acked": format_metric(queue, "ack_rate", format_per_second),
    }
    if queue["collected"] is not None:
        values["Collected"] = f"{queue['collected']:,}"
    for label, value in values.items():
        print_line(f"{label:<14}{value}")


def _print_problems(client: Client, queue: Json) -> None:
    filters = {"broker_id": queue["broker_id"], "vhost": queue["vhost"], "recommendation": "false"}
    found = client.get_all_pages("/problems", q=queue["name"], **filters)
    if problems := [one for one in found if one["kind"] == "queue" and one["name"] == queue["name"]]:
        print_line()
        print_problems(client, problems)


def _print_failure_groups(client: Client, queue: Json, path: str) -> None:
    """List the groups among the messages that a replay takes by default."""
    filters = {"broker": queue["broker_id"], "vhost": queue["vhost"], "queue": queue["name"]}
    if groups := client.get_all_pages("/failure-groups", archived=queue["collected"] is not None, **filters):
        rows = [(group["key"], f"{group['count']:,}", group["source_queue"], group["title"]) for group in groups]
        print_line()
        print_table(("GROUP", "MESSAGES", "FAILED IN", "FAILURE"), rows, numeric=["MESSAGES"])
    elif queue["is_dlq"] and queue["figures"]["ready"]:
        print_to_stderr(f"No failure groups to show. To group the messages, run: {COMMAND} api -X POST {path[1:]}/scan")
