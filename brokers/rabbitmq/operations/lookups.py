"""Fetches the current state of objects that need a special lookup, such as bindings and shovels.

For most other objects, a GET request to the URL that changes the object is enough.
"""

import json
from typing import Any

from brokers.rabbitmq.operations.operation import Read, Record, Values


def find_binding(read: Read, values: Values) -> Record | None:
    """Return the binding that matches the field values, or None if it doesn't exist.

    The result includes `properties_key`, which RabbitMQ requires for deleting the binding.
    """
    kind = values["destination_type"][:1]
    bindings = read("bindings", values["vhost"], "e", values["source"], kind, values["destination"]) or ()
    return next((row for row in bindings if get_binding_identity(row) == get_binding_identity(values)), None)


def get_binding_identity(binding: Record) -> str:
    """Return a JSON string that uniquely identifies a binding.

    JSON is used because the argument values 1, 1.0 and True make different bindings, but are equal in Python.
    """
    return json.dumps(get_binding_values(binding), sort_keys=True)


def get_binding_values(binding: Record) -> dict[str, Any]:
    """Return the fields of a binding that are needed to create or delete it."""
    names = ("vhost", "source", "destination", "destination_type", "routing_key")
    return {**{name: binding[name] for name in names}, "arguments": binding["arguments"] or {}}


def find_shovel(read: Read, values: Values) -> Record | None:
    """Return a shovel's status, or None if it is not found."""
    shovels = read("shovels", values["vhost"]) or ()
    return next((shovel for shovel in shovels if shovel["name"] == values["name"]), None)


def find_federation_link(read: Read, values: Values) -> Record | None:
    """Return a federation link's status, or None if it is not found."""
    links = read("federation-links", values["vhost"]) or ()
    return next((link for link in links if (link["id"], link["node"]) == (values["name"], values["node"])), None)


def find_replica(read: Read, values: Values) -> Record | None:
    """Return `{"node": name}` if the queue has a replica on the given node, or None if it doesn't.

    The queue is fetched with `disable_stats`, because its list of replicas could otherwise be out of date.
    """
    queue = read("queues", values["vhost"], values["name"], disable_stats="true") or {}
    return {"node": values["node"]} if values["node"] in (queue.get("members") or ()) else None


def find_node(read: Read, values: Values) -> Record | None:
    """Return a cluster node, even if it is stopped, or None if it doesn't exist."""
    return next((node for node in read("nodes", columns="name") or () if node["name"] == values["node"]), None)


def find_protected_vhost(read: Read, values: Values) -> Record | None:
    """Return the vhost if it is protected from deletion, otherwise None."""
    vhost = read("vhosts", values["vhost"])
    return {**vhost, "vhost": vhost["name"]} if vhost and vhost.get("protected_from_deletion") else None


def find_enabled_feature_flag(read: Read, values: Values) -> Record | None:
    """Return the feature flag if it is enabled, otherwise None."""
    flags = read("feature-flags") or ()
    return next((flag for flag in flags if (flag["name"], flag["state"]) == (values["name"], "enabled")), None)


def find_topic_permission(read: Read, values: Values) -> Record | None:
    """Return a user's topic permission for one exchange, or None."""
    rows = read("topic-permissions", values["vhost"], values["user"]) or ()
    return next((row for row in rows if row["exchange"] == values["exchange"]), None)
