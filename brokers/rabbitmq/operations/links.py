"""Shovels and federation links as operations need them: RabbitMQ has no address that tells of one alone."""

from __future__ import annotations

from brokers.rabbitmq.operations.operation import Read, Record, Values


def shovel_there(read: Read, values: Values) -> Record | None:
    """Return the state of a shovel."""
    shovels = read("shovels", values["vhost"]) or ()
    return next((shovel for shovel in shovels if shovel["name"] == values["name"]), None)


def link_there(read: Read, values: Values) -> Record | None:
    """Return the state of a federation link."""
    links = read("federation-links", values["vhost"]) or ()
    return next((link for link in links if (link["id"], link["node"]) == (values["name"], values["node"])), None)
