"""Implements the `warren queues` command."""

from argparse import Namespace
from typing import Final

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import Json, print_json, print_table, print_to_stderr
from dashboard.integrations.cli.values import UNKNOWN, format_lag, format_metric, warn_if_broker_data_is_stale

# Scripts read STATE, so a problem is marked at the end of its row.
_HEADERS: Final = ("VHOST", "QUEUE", "TYPE", "STATE", "READY", "UNACKED", "CONSUMERS", "LAG", "")


def run(client: Client, options: Namespace) -> int:
    broker_id = client.find_broker_id(options.broker)
    queues = client.get_all_pages(
        f"/brokers/{broker_id}/queues",
        vhost=options.vhost,
        name=options.name,
        include=",".join(options.include or ()) or None,
        exclude=",".join(options.exclude or ()) or None,
        work_queues_only=options.work_queues_only,
        dlq=options.dlq,
        has_backlog=options.backlog,
        no_consumers=options.no_consumers,
        sort="time_lag" if options.sort == "lag" else options.sort,
        order="asc" if options.sort == "name" else "desc",
    )
    if not queues:
        client.warn_if_vhost_is_unknown(options.vhost, broker_id)
    if options.json:
        print_json(queues)
    elif queues:
        print_table(_HEADERS, [_format_row(queue) for queue in queues], numeric=_HEADERS[4:])
    else:
        print_to_stderr("No queues found.")
    warn_if_broker_data_is_stale(client, broker_id)
    return 0


def _format_row(queue: Json) -> tuple[str, ...]:
    counts = (format_metric(queue, name) for name in ("ready", "unacked", "consumers"))
    mark = "problem" if queue["has_problem"] else ""
    if queue["collected"] is not None:
        mark = f"{queue['collected']:,} collected {mark}".strip()
    return queue["vhost"], queue["name"], queue["type"] or UNKNOWN, queue["state"], *counts, format_lag(queue), mark
