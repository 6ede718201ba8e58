"""What RabbitMQ removes along with a queue, exchange or binding."""

from __future__ import annotations

from dataclasses import dataclass, field

from brokers.rabbitmq.errors import ForbiddenError, UnauthorisedError
from brokers.rabbitmq.operations.lookups import binding_key
from brokers.rabbitmq.operations.operation import Read, Record


@dataclass(slots=True)
class Cascade:
    """Records as the management API returns them.

    `exchanges` are auto-delete exchanges that lose their last binding. Since 4.3, RabbitMQ also removes the topic
    permissions of a deleted exchange. `topic_permissions` is None if Warren's user may not read them.
    """

    bindings: dict[str, Record] = field(default_factory=dict)
    exchanges: dict[str, Record] = field(default_factory=dict)
    topic_permissions: list[Record] | None = field(default_factory=list)


def bindings_of_exchange(read: Read, vhost: str, name: str) -> list[Record]:
    """Return the bindings from and to an exchange. One from the exchange to itself is listed twice."""
    return [row for end in ("source", "destination") for row in read("exchanges", vhost, name, "bindings", end) or ()]


def find_cascade(read: Read, kind: str, record: Record) -> Cascade:
    """Return what goes if this object is deleted. Raises BrokerError."""
    cascade = Cascade()
    if kind not in {"queue", "exchange", "binding"}:
        return cascade
    vhost = record["vhost"]
    deleted_exchanges = {record["name"]} if kind == "exchange" else set()
    if kind == "queue":
        # Every queue is bound to the default exchange automatically.
        removed = [row for row in read("queues", vhost, record["name"], "bindings") or () if row["source"]]
    else:
        removed = bindings_of_exchange(read, vhost, record["name"]) if kind == "exchange" else [record]
    while removed:
        cascade.bindings |= {binding_key(row): row for row in removed}
        sources, removed = {row["source"] for row in removed} - deleted_exchanges, []
        for name in sorted(sources):
            exchange = read("exchanges", vhost, name, disable_stats="true")
            if exchange is None or not exchange["auto_delete"]:
                continue
            bindings = bindings_of_exchange(read, vhost, name)
            if all(binding_key(row) in cascade.bindings for row in bindings if row["source"] == name):
                cascade.exchanges[name] = exchange
                deleted_exchanges.add(name)
                removed += bindings
    if deleted_exchanges:
        cascade.topic_permissions = _topic_permissions(read, vhost, deleted_exchanges)
    return cascade


def _topic_permissions(read: Read, vhost: str, exchanges: set[str]) -> list[Record] | None:
    try:
        return [row for row in read("vhosts", vhost, "topic-permissions") or () if row["exchange"] in exchanges]
    except (ForbiddenError, UnauthorisedError):
        return None
