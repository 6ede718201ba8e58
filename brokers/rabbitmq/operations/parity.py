"""docs/parity.md: what RabbitMQ's own UI and rabbitmqadmin do, and where that is in Warren.

Write it anew by `python -m brokers.rabbitmq.operations.parity > docs/parity.md`. A test holds the page equal to this, so
that no operation is without its line.
"""

# ruff: noqa: E501  # lines of a Markdown page
from __future__ import annotations

import sys

from brokers.rabbitmq.operations.table import OPERATIONS

_HEAD = """\
# Warren and RabbitMQ's own UI

What the official management UI and `rabbitmqadmin` do, and where you find it in Warren. This page is written from the table of
operations (`brokers/rabbitmq/operations/table.py`) by `python -m brokers.rabbitmq.operations.parity`.

## Overview and nodes

| there | here |
|---|---|
| messages, rates, confirms, unroutable messages, churn | broker's overview. *Better:* a year back, not 24 hours |
| nodes: memory, disk, descriptors, alarms, partitions | broker's overview. *Better:* it says what is wrong, and alerts |
| memory by kind, Erlang processes, listeners, plugins | page of a node |
| health checks | *Cluster*. *Better:* all at once, failed ones first |
| binaries, I/O, garbage collection, cluster links, busiest processes and ETS tables | *left out:* they serve to debug Erlang. Use `rabbitmq-diagnostics observer` on the host |
| reset statistics, rename the cluster | *left out:* Warren keeps its own history. Use `rabbitmqctl set_cluster_name` |
| stop nodes, enable plugins | *left out:* that belongs on the host: `rabbitmqctl stop_app`, `rabbitmq-plugins enable` |

## Connections and channels

| there | here |
|---|---|
| list, filter and sort connections | *Connections*. *Better:* all brokers at once, grouped by client |
| channels: prefetch, unacknowledged, rates, confirms | page of a connection. *Better:* it says which queue a client reads |
| close a connection with a reason | *Connections*. *Better:* several at once, or all that match |
| sessions and links of AMQP 1.0 | *left out:* RabbitMQ tells them since 4.1 only; the connections themselves are listed |

## Queues and streams

| there | here |
|---|---|
| list, filter and sort | *Queues*. *Better:* with time lag, and what is wrong with each |
| declare, with arguments by type | *Queues*, *Declare a queue*. *Better:* it shows which policy will apply |
| purge, delete | page of the queue, *Queues*. *Better:* many at once. A deleted queue can be brought back |
| get messages | *Look at messages*. *Better:* it never destroys one |
| move messages | *Replays*. *Better:* to where they came from, with progress, and without loss |
| publish a message | *Publish*. *Better:* it says who will get it |
| publishers of a stream, and its readers with their offsets | page of the stream |
| replicas and leader of a queue | page of the queue |
| declare super streams, rebalance leaders | *Operations* of the broker |
| add and delete replicas, grow and shrink | page of the queue, page of a node (RabbitMQ 3.13 and later) |

## Exchanges and bindings

| there | here |
|---|---|
| list exchanges | *Exchanges* |
| messages held by a delayed-message exchange | *Exchanges*, page of an exchange, API (`messages_delayed`). RabbitMQ counts one node only, so on a cluster the count is a lower bound |
| bindings both ways, bind, unbind | page of an exchange |
| declare, delete | *Exchanges*. *Better:* a deleted exchange comes back with its bindings |

## Policies

| there | here |
|---|---|
| list, add, change and delete policies and operator policies | *Policies*. *Better:* you see beforehand which queues change, and how |
| find policies that conflict, or match a queue | *Policies* |
| change a key in many policies at once | edit a file of *Definitions* and import it |

## Users and vhosts

| there | here |
|---|---|
| users, permissions, topic permissions, limits | *Access*. *Better:* with a preview, a way back, and a history |
| vhosts: add, delete, limits | *Access* |
| default queue type, tracing, protection from deletion | page of a vhost under *Access* |
| restart a vhost | *Operations* of the broker |
| authentication attempts | page of a node |
| hash a password | *left out:* *Access* takes the password itself. Use `rabbitmqctl hash_password` for files |

## Definitions

| there | here |
|---|---|
| export and import those of a vhost | *Definitions*. *Better:* you see the differences first, choose what to import, and can undo it |
| export and import a whole broker with its users | *Definitions*. *Better:* also compares two brokers or two files, and keeps a copy each night that says what changed since |

## Plugins and features

| there | here |
|---|---|
| shovels and federation links: state, restart, delete | *Shovels*. *Better:* all brokers at once, with the reason why one failed. A shovel that is *Blocked* or in *Flow control* has not failed |
| federation upstreams: set, delete | *Operations* of the broker, API |
| list and enable feature flags, deprecated features in use | *Cluster* |
| parameters | *Operations* of the broker |
| global parameters | `rabbitmqadmin` [through Warren](api.md#rabbitmqs-own-api-through-warren) |
| traces | *left out:* they write to files on the host |

## Charts and alerts

| there | here |
|---|---|
| charts of up to 24 hours, Grafana's RabbitMQ overview | *Charts*. *Better:* any [measure](measures.md), for a year |
| the usual alert rules for Prometheus | [ready-made rules](alerts.md). *Better:* each shows when it would have fired |
| alerts on shovels and federation links | *left out:* Warren reads them only while somebody looks at *Shovels* |

## Operations

Each has a form, an address in the [API](api.md#changing-a-broker), and an entry in the audit trail.

| operation | what it does | can it be undone? |
|---|---|---|
"""


def page() -> str:
    """Return the page."""
    lines = []
    for operation in OPERATIONS.values():
        undone = f"No. {operation.lasting}" if operation.lasting else f"Yes. {operation.destroys}".strip()
        lines.append(f"| `{operation.name}` | {operation.says} | {undone} |\n")
    return _HEAD + "".join(lines)


if __name__ == "__main__":
    sys.stdout.write(page())
