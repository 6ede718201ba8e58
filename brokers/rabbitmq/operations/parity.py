"""docs/parity.md: what RabbitMQ's own UI and rabbitmqadmin do, and where that is in Warren.

Write it anew by `python -m brokers.rabbitmq.operations.parity > docs/parity.md`. A test holds the page equal to this, so
that no operation is without its line.
"""

# ruff: noqa: E501  # lines of a Markdown page
from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass

from brokers.rabbitmq.operations.table import OPERATIONS

_HEAD = """\
# Warren and RabbitMQ's own UI

What the official management UI and `rabbitmqadmin` do, and where you find it in Warren. This page is written from the table of
operations (`brokers/rabbitmq/operations/table.py`) by `python -m brokers.rabbitmq.operations.parity`.
"""
_OPERATIONS = """\
## Operations

Each has a form, an address in the [API](api.md#changing-a-broker), and an entry in the audit trail.

| operation | what it does | can it be undone? |
|---|---|---|
"""


@dataclass(frozen=True, slots=True)
class Row:
    """One thing that the official tools do. `better` says why it is better here, `left_out` why it isn't here."""

    what: str
    where: str = ""
    better: str = ""
    left_out: str = ""


_ROWS = {
    "Overview and nodes": (
        Row("messages, rates, confirms, unroutable messages, churn", "broker's overview", "a year back, not 24 hours"),
        Row(
            "nodes: memory, disk, descriptors, alarms, partitions",
            "broker's overview",
            "it says what is wrong, and alerts",
        ),
        Row("memory by kind, Erlang processes, listeners, plugins", "page of a node"),
        Row("health checks", "*Cluster*", "all at once, failed ones first"),
        Row(
            "binaries, I/O, garbage collection, cluster links, busiest processes and ETS tables",
            left_out="they serve to debug Erlang. Use `rabbitmq-diagnostics observer` on the host",
        ),
        Row(
            "reset statistics, rename the cluster",
            left_out="Warren keeps its own history. Use `rabbitmqctl set_cluster_name`",
        ),
        Row(
            "stop nodes, enable plugins",
            left_out="that belongs on the host: `rabbitmqctl stop_app`, `rabbitmq-plugins enable`",
        ),
    ),
    "Connections and channels": (
        Row("list, filter and sort connections", "*Connections*", "all brokers at once, grouped by client"),
        Row(
            "channels: prefetch, unacknowledged, rates, confirms",
            "page of a connection",
            "it says which queue a client reads",
        ),
        Row("close a connection with a reason", "*Connections*", "several at once, or all that match"),
        Row(
            "sessions and links of AMQP 1.0",
            left_out="RabbitMQ tells them since 4.1 only; the connections themselves are listed",
        ),
    ),
    "Queues and streams": (
        Row("list, filter and sort", "*Queues*", "with time lag, and what is wrong with each"),
        Row("declare, with arguments by type", "*Queues*, *Declare a queue*", "it shows which policy will apply"),
        Row("purge, delete", "page of the queue, *Queues*", "many at once. A deleted queue can be brought back"),
        Row("get messages", "*Look at messages*", "it never destroys one"),
        Row("move messages", "*Replays*", "to where they came from, with progress, and without loss"),
        Row("publish a message", "*Publish*", "it says who will get it"),
        Row("publishers of a stream, and its readers with their offsets", "page of the stream"),
        Row("replicas and leader of a queue", "page of the queue"),
        Row("declare super streams, rebalance leaders", "*Operations* of the broker"),
        Row("add and delete replicas, grow and shrink", "page of the queue, page of a node (RabbitMQ 3.13 and later)"),
    ),
    "Exchanges and bindings": (
        Row("list exchanges", "*Exchanges*"),
        Row("bindings both ways, bind, unbind", "page of an exchange"),
        Row("declare, delete", "*Exchanges*", "a deleted exchange comes back with its bindings"),
    ),
    "Policies": (
        Row(
            "list, add, change and delete policies and operator policies",
            "*Policies*",
            "you see beforehand which queues change, and how",
        ),
        Row("find policies that conflict, or match a queue", "*Policies*"),
        Row("change a key in many policies at once", "edit a file of *Definitions* and import it"),
    ),
    "Users and vhosts": (
        Row("users, permissions, topic permissions, limits", "*Access*", "with a preview, a way back, and a history"),
        Row("vhosts: add, delete, limits", "*Access*"),
        Row("default queue type, tracing, protection from deletion", "page of a vhost under *Access*"),
        Row("restart a vhost", "*Operations* of the broker"),
        Row("authentication attempts", "page of a node"),
        Row(
            "hash a password", left_out="*Access* takes the password itself. Use `rabbitmqctl hash_password` for files"
        ),
    ),
    "Definitions": (
        Row(
            "export and import those of a vhost",
            "*Definitions*",
            "you see the differences first, choose what to import, and can undo it",
        ),
        Row(
            "export and import a whole broker with its users",
            "*Definitions*",
            "also compares two brokers or two files, and keeps a copy each night that says what changed since",
        ),
    ),
    "Plugins and features": (
        Row(
            "shovels and federation links: state, restart, delete",
            "*Shovels*",
            "all brokers at once, with the reason why one failed",
        ),
        Row("federation upstreams: set, delete", "*Operations* of the broker, API"),
        Row("list and enable feature flags, deprecated features in use", "*Cluster*"),
        Row("parameters", "*Operations* of the broker"),
        Row("global parameters", "`rabbitmqadmin` [through Warren](api.md#rabbitmqs-own-api-through-warren)"),
        Row("traces", left_out="they write to files on the host"),
    ),
    "Charts and alerts": (
        Row(
            "charts of up to 24 hours, Grafana's RabbitMQ overview",
            "*Charts*",
            "any [measure](measures.md), for a year",
        ),
        Row("the usual alert rules for Prometheus", "[ready rules](alerts.md)", "each shows when it would have fired"),
        Row(
            "alerts on shovels and federation links",
            left_out="Warren reads them only while somebody looks at *Shovels*",
        ),
    ),
}


def page() -> str:
    """Return the page."""
    return "\n".join([_HEAD, *(line for title, rows in _ROWS.items() for line in _section(title, rows)), _operations()])


def _section(title: str, rows: tuple[Row, ...]) -> Iterator[str]:
    yield f"## {title}\n"
    yield "| there | here |"
    yield "|---|---|"
    for row in rows:
        if row.left_out:
            yield f"| {row.what} | *left out:* {row.left_out} |"
        elif row.better:
            yield f"| {row.what} | {row.where}. *Better:* {row.better} |"
        else:
            yield f"| {row.what} | {row.where} |"
    yield ""


def _operations() -> str:
    lines = []
    for operation in OPERATIONS.values():
        undone = f"No. {operation.lasting}" if operation.lasting else f"Yes. {operation.destroys}".strip()
        lines.append(f"| `{operation.name}` | {operation.says} | {undone} |\n")
    return _OPERATIONS + "".join(lines)


if __name__ == "__main__":
    sys.stdout.write(page())
