"""How operations read their object if a GET of the operation's own URL doesn't return it."""

from __future__ import annotations

import json
from typing import Any

from brokers.rabbitmq.operations.operation import Read, Record, Values


def find_binding(read: Read, values: Values) -> Record | None:
    """Return the binding with this key and these arguments; it tells the key under which RabbitMQ can delete it."""
    kind = values["destination_type"][:1]
    bindings = read("bindings", values["vhost"], "e", values["source"], kind, values["destination"]) or ()
    return next((row for row in bindings if binding_key(row) == binding_key(values)), None)


def binding_key(binding: Record) -> str:
    """Return text that identifies a binding. It is JSON because Python takes 1, 1.0 and true for equal."""
    return json.dumps(binding_values(binding), sort_keys=True)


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


def find_enabled_feature_flag(read: Read, values: Values) -> Record | None:
    """Return a feature flag if it is enabled."""
    flags = read("feature-flags") or ()
    return next((flag for flag in flags if (flag["name"], flag["state"]) == (values["name"], "enabled")), None)


def find_topic_permission(read: Read, values: Values) -> Record | None:
    """Return what a user may do by routing key on one exchange."""
    rows = read("topic-permissions", values["vhost"], values["user"]) or ()
    return next((row for row in rows if row["exchange"] == values["exchange"]), None)
