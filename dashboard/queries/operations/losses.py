"""What a delete or purge would destroy. The broker is asked for it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from dashboard.queries.operations.queue_contents import queue_contents


def losses(broker: Broker, operation: Operation, params: Mapping[str, str]) -> tuple[str, ...]:
    """Return a sentence for each; what the broker answers where it has no such thing."""
    # Nothing goes with a binding, and the routing key that names it can still be changed in the form.
    if operation.kind == "binding":
        return ()
    try:
        values = operation.read({field.name: params[field.name] for field in operation.named if params.get(field.name)})
        calls = OperationCalls(acting_client(broker))
        return tuple(_sentences(broker, calls, operation, values))
    except InvalidValuesError:
        return ()
    except BrokerError as error:
        return (error.sentence,)


def _sentences(broker: Broker, calls: OperationCalls, operation: Operation, values: Mapping[str, Any]) -> Iterator[str]:
    before = calls.before(operation, values)
    if operation.loses_messages and before.record:
        contents = queue_contents(broker, before.record)
        if contents.ready is None:
            yield "The number of messages is unknown."
        else:
            unacked = f" and {contents.unacked:,} unacknowledged" if contents.unacked else ""
            yield f"{_many(contents.ready, 'message')} ready{unacked}."
        if operation.name == "queue.delete" and contents.consumers is not None:
            cancelled = f"{_many(contents.consumers, 'consumer')} will be cancelled."
            yield cancelled if contents.consumers else "No consumers."
    if operation.kind == "node":
        listed = calls.read("queues", disable_stats="true", columns="type,members") or ()
        members = [queue.get("members") or () for queue in listed if queue.get("type") == "quorum"]
        count = sum(values["node"] in nodes and len(nodes) > 1 for nodes in members)
        yield f"{_many(count, 'replica')} will be deleted."
    bindings = [step for step in before.undo if step.operation == "binding.add"]
    if operation.follows is not None:
        yield f"{_many(len(bindings), 'binding')}{_named(bindings, values)}."
    if operation.kind == "policy":
        queues = calls.read("queues", values["vhost"], columns="name,policy") or ()
        governed = [queue["name"] for queue in queues if queue.get("policy") == values["name"]]
        yield f"{_many(len(governed), 'queue')} lose{'s' if len(governed) == 1 else ''} what it sets."


def _named(bindings: list[Any], values: Mapping[str, Any]) -> str:
    """Name the first ends of bindings: `: from orders (paid.#), to mails`."""
    if not bindings:
        return ""
    ends = []
    for binding in (step.values for step in bindings[:4]):
        other_end = binding["source"] if binding["destination"] == values["name"] else binding["destination"]
        ends.append(f"{other_end} ({binding['routing_key']})" if binding["routing_key"] else str(other_end))
    more = f" and {len(bindings) - 4:,} more" if len(bindings) > 4 else ""
    return f": {', '.join(ends)}{more}"


def _many(number: int, what: str) -> str:
    return f"{number:,} {what}{'' if number == 1 else 's'}"
