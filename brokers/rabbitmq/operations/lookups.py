"""Fetches the current state of objects that need a special lookup, such as bindings and shovels.

For most other objects, a GET request to the URL that changes the object is enough.
"""

import json
from typing import Any

from brokers.rabbitmq.operations.operation import Read, Record, Values


def find_binding(read: Read, values: Values) -> Record | None:
    """Return the matching binding, or None. It has the `properties_key` that RabbitMQ requires for a deletion."""
    kind = values["destination_type"][:1]
    bindings = read("bindings", values["vhost"], "e", values["source"], kind, values["destination"]) or ()
    return next((row for row in bindings if get_binding_identity(row) == get_binding_identity(values)), None)


def get_binding_identity(binding: Record) -> str:
    """The identity is JSON, because the arguments 1, 1.0 and True make different bindings but are equal in Python."""
    return json.dumps(get_binding_values(binding), sort_keys=True)


def get_binding_values(binding: Record) -> dict[str, Any]:
    """Return the fields of a binding that are needed to create or delete it."""
    names = ("vhost", "source", "destination", "destination_type", "routing_key")
    return {**{name: binding[name] for name in names}, "arguments": binding["arguments"] or {}}


def find_shovel(read: Read, values: Values) -> Record | None:
    shovels = read("shovels", values["vhost"]) or ()
    return next((shovel for shovel in shovels if shovel["name"] == values["name"]), None)


def find_federation_link(read: Read, values: Values) -> Record | None:
    links = read("federation-links", values["vhost"]) or ()
    return next((link for link in links if (link["id"], link["node"]) == (values["name"], values["node"])), None)


def find_replica(read: Read, values: Values) -> Record | None:
    """Return `{"node": name}` if the queue has a replica there. Without `disable_stats`, `members` may be stale."""
    queue = read("queues", values["vhost"], values["name"], disable_stats="true") or {}
    return {"node": values["node"]} if values["node"] in (queue.get("members") or ()) else None


def find_node(read: Read, values: Values) -> Record | None:
    """Return a cluster node, even if it is stopped, or None if it doesn't exist."""
    return next((node for node in read("nodes", columns="name") or () if node["name"] == values["node"]), None)


def find_protected_vhost(read: Read, values: Values) -> Record | None:
    vhost = read("vhosts", values["vhost"])
    return {**vhost, "vhost": vhost["name"]} if vhost and vhost.get("protected_from_deletion") else None


def find_enabled_feature_flag(read: Read, values: Values) -> Record | None:
    flags = read("feature-flags") or ()
    return next((flag for flag in flags if (flag["name"], flag["state"]) == (values["name"], "enabled")), None)


def find_topic_permission(read: Read, values: Values) -> Record | None:
    rows = read("topic-permissions", values["vhost"], values["user"]) or ()
    return next((row for row in rows if row["exchange"] == values["exchange"]), None)
