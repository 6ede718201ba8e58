"""How operations read what they are about, where its own address doesn't tell, and the bindings that go with it."""

from __future__ import annotations

from typing import Any

from brokers.rabbitmq.operations.operation import Read, Record, Step, Values


def find_binding(read: Read, values: Values) -> Record | None:
    """Return the binding with this key and these arguments; it tells the key under which RabbitMQ can delete it."""
    kind = values["destination_type"][:1]
    bindings = read("bindings", values["vhost"], "e", values["source"], kind, values["destination"]) or ()
    identity = values["routing_key"], values["arguments"]
    return next((row for row in bindings if (row["routing_key"], row["arguments"] or {}) == identity), None)


def bindings_of_queue(read: Read, values: Values) -> list[Step]:
    """Return the bindings that lead to a queue."""
    return _steps(read("queues", values["vhost"], values["name"], "bindings"))


def bindings_of_exchange(read: Read, values: Values) -> list[Step]:
    """Return the bindings that begin or end at an exchange."""
    place = ("exchanges", values["vhost"], values["name"], "bindings")
    into = _steps(read(*place, "destination"))
    # One from the exchange to itself is in both lists.
    return into + [step for step in _steps(read(*place, "source")) if step not in into]


def _steps(bindings: Any) -> list[Step]:
    # Every queue is bound to the default exchange by itself.
    return [Step("binding.add", binding_values(binding)) for binding in bindings or () if binding["source"]]


def binding_values(binding: Record) -> dict[str, Any]:
    """Return a binding's values as the operations take them."""
    names = ("vhost", "source", "destination", "destination_type", "routing_key")
    return {**{name: binding[name] for name in names}, "arguments": binding["arguments"] or {}}


def find_shovel(read: Read, values: Values) -> Record | None:
    """Return the state of a shovel."""
    shovels = read("shovels", values["vhost"]) or ()
    return next((shovel for shovel in shovels if shovel["name"] == values["name"]), None)


def find_link(read: Read, values: Values) -> Record | None:
    """Return the state of a federation link."""
    links = read("federation-links", values["vhost"]) or ()
    return next((link for link in links if (link["id"], link["node"]) == (values["name"], values["node"])), None)


def find_replica(read: Read, values: Values) -> Record | None:
    """Return a queue's replica on a node. Without statistics RabbitMQ lists the members of this moment."""
    queue = read("queues", values["vhost"], values["name"], disable_stats="true") or {}
    return {"node": values["node"]} if values["node"] in (queue.get("members") or ()) else None


def find_node(read: Read, values: Values) -> Record | None:
    """Return a node of the cluster, also one that is stopped."""
    return next((node for node in read("nodes", columns="name") or () if node["name"] == values["node"]), None)


def find_protected_vhost(read: Read, values: Values) -> Record | None:
    """Return a vhost that is protected from deletion."""
    vhost = read("vhosts", values["vhost"])
    return {**vhost, "vhost": vhost["name"]} if vhost and vhost.get("protected_from_deletion") else None


def find_topic_permission(read: Read, values: Values) -> Record | None:
    """Return what a user may do by routing key on one exchange."""
    rows = read("topic-permissions", values["vhost"], values["user"]) or ()
    return next((row for row in rows if row["exchange"] == values["exchange"]), None)
