"""Finds the objects that RabbitMQ deletes along with a queue, exchange or binding."""

from dataclasses import dataclass, field

from brokers.rabbitmq.errors import ForbiddenError, UnauthorizedError
from brokers.rabbitmq.operations.lookups import get_binding_identity
from brokers.rabbitmq.operations.operation import Read, Record


@dataclass(slots=True)
class Cascade:
    """The objects that RabbitMQ deletes automatically when a queue, exchange or binding is deleted.

    - `exchanges` holds the auto-delete exchanges that would lose their last binding.
    - `topic_permissions` holds the topic permissions on any deleted exchange, which RabbitMQ 4.3 and later also delete.
      It is None if Warren isn't allowed to read them.
    """

    bindings: dict[str, Record] = field(default_factory=dict)
    exchanges: dict[str, Record] = field(default_factory=dict)
    topic_permissions: list[Record] | None = field(default_factory=list)


def fetch_exchange_bindings(read: Read, vhost: str, name: str) -> list[Record]:
    """Return the bindings from and to an exchange. A binding from the exchange to itself is listed twice."""
    return [row for end in ("source", "destination") for row in read("exchanges", vhost, name, "bindings", end) or ()]


def find_cascading_deletions(read: Read, kind: str, record: Record) -> Cascade:
    """Return the objects that RabbitMQ would delete along with the given one. Raises BrokerError."""
    cascade = Cascade()
    if kind not in {"queue", "exchange", "binding"}:
        return cascade
    vhost = record["vhost"]
    deleted_exchanges = {record["name"]} if kind == "exchange" else set()
    if kind == "queue":
        # Every queue is bound to the default exchange automatically.
        removed = [row for row in read("queues", vhost, record["name"], "bindings") or () if row["source"]]
    else:
        removed = fetch_exchange_bindings(read, vhost, record["name"]) if kind == "exchange" else [record]
    while removed:
        cascade.bindings |= {get_binding_identity(row): row for row in removed}
        sources, removed = {row["source"] for row in removed} - deleted_exchanges, []
        for name in sorted(sources):
            exchange = read("exchanges", vhost, name, disable_stats="true")
            if exchange is None or not exchange["auto_delete"]:
                continue
            bindings = fetch_exchange_bindings(read, vhost, name)
            if all(get_binding_identity(row) in cascade.bindings for row in bindings if row["source"] == name):
                cascade.exchanges[name] = exchange
                deleted_exchanges.add(name)
                removed += bindings
    if deleted_exchanges:
        cascade.topic_permissions = _fetch_topic_permissions(read, vhost, deleted_exchanges)
    return cascade


def _fetch_topic_permissions(read: Read, vhost: str, exchanges: set[str]) -> list[Record] | None:
    try:
        return [row for row in read("vhosts", vhost, "topic-permissions") or () if row["exchange"] in exchanges]
    except ForbiddenError, UnauthorizedError:
        return None
