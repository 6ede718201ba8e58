"""Bindings as operations need them: the one that is meant, and those that go with a queue or an exchange."""

from __future__ import annotations

from typing import Any

from brokers.rabbitmq.operations.operation import Read, Record, Step, Values


def binding_there(read: Read, values: Values) -> Record | None:
    """Return the binding with this key and these arguments; it tells the key under which RabbitMQ can delete it."""
    kind = values["destination_type"][:1]
    bindings = read("bindings", values["vhost"], "e", values["source"], kind, values["destination"]) or ()
    identity = values["routing_key"], values["arguments"]
    return next(
        (binding for binding in bindings if (binding["routing_key"], binding["arguments"] or {}) == identity), None
    )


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
    return [Step("binding.add", values_of(binding)) for binding in bindings or () if binding["source"]]


def values_of(binding: Record) -> dict[str, Any]:
    """Return a binding's values as the operations take them."""
    names = ("vhost", "source", "destination", "destination_type", "routing_key")
    return {**{name: binding[name] for name in names}, "arguments": binding["arguments"] or {}}
