"""Vhosts and topic permissions as operations need them."""

from __future__ import annotations

from brokers.rabbitmq.operations.operation import Read, Record, Values


def protected_vhost(read: Read, values: Values) -> Record | None:
    """Return a vhost that is protected from deletion."""
    vhost = read("vhosts", values["vhost"])
    return {**vhost, "vhost": vhost["name"]} if vhost and vhost.get("protected_from_deletion") else None


def topic_permission_there(read: Read, values: Values) -> Record | None:
    """Return what a user may do by routing key on one exchange."""
    rows = read("topic-permissions", values["vhost"], values["user"]) or ()
    return next((row for row in rows if row["exchange"] == values["exchange"]), None)
