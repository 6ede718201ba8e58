"""The messages that some steps would destroy, counted live. Functions raise BrokerError."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from brokers.rabbitmq.operations.documents import why_not_restorable
from brokers.rabbitmq.operations.operation import Record, Step
from brokers.registry.models import Broker
from dashboard.confirmations.preview import Loss
from dashboard.queries.operations.policy_losses import count_policy_losses, policy_edit_of
from dashboard.queries.operations.queue_counter import QueueCount, QueueCounter

# For more queues than this, one list of the vhost is faster than a request for each.
_READ_SINGLY: Final = 20


def count_losses(broker: Broker, steps: Sequence[Step], *, patient: bool = False) -> tuple[Loss, ...]:
    """Return what the steps would destroy, once for each queue. Pass `patient` if they are about to run."""
    with QueueCounter(broker, patient=patient) as counter:
        return count_with(counter, steps)


def count_vhost(broker: Broker, vhost: str, *, patient: bool = False) -> tuple[Loss, ...]:
    """Return what deleting a vhost would destroy."""
    with QueueCounter(broker, patient=patient) as counter:
        exchanges = counter.calls.read("exchanges", vhost, disable_stats="true") or ()
        delayed = [row["name"] for row in exchanges if row["type"] == "x-delayed-message"]
        return (
            *(_deletion(counter, queue) for queue in counter.queues(vhost).values()),
            *(loss for name in delayed for loss in _delayed_messages(counter, vhost, name)),
        )


def count_with(counter: QueueCounter, steps: Sequence[Step]) -> tuple[Loss, ...]:
    """Do what `count_losses` does, with a counter that stays open."""
    by_vhost: dict[str, list[Step]] = defaultdict(list)
    for step in steps:
        by_vhost[step.values.get("vhost", "")].append(step)
    largest: dict[str, Loss] = {}
    for vhost, own_steps in by_vhost.items():
        for loss in _count_in_vhost(counter, vhost, own_steps):
            largest[loss.key] = max(largest.get(loss.key, loss), loss, key=_size)
    return tuple(largest.values())


def _count_in_vhost(counter: QueueCounter, vhost: str, steps: Sequence[Step]) -> Iterator[Loss]:
    def names(operation: str) -> list[str]:
        return [step.values["name"] for step in steps if step.operation == operation]

    for queue in _queues(counter, vhost, names("queue.delete")):
        yield _deletion(counter, queue)
    for queue in _queues(counter, vhost, names("queue.purge")):
        yield _purge(counter, queue)
    for name in names("exchange.delete"):
        yield from _delayed_messages(counter, vhost, name)
    if closed := names("connection.close"):
        yield from _queues_of_connections(counter, vhost, set(closed))
    for user in names("user.delete"):
        yield from _queues_of_user(counter, user)
    yield from _queues_of_shovels(counter, vhost, steps)
    if edits := [edit for step in steps if (edit := policy_edit_of(counter.calls, step)) is not None]:
        yield from count_policy_losses(counter, vhost, edits)


def _queues(counter: QueueCounter, vhost: str, names: Sequence[str]) -> Iterator[Record]:
    listed = counter.queues(vhost) if len(names) > _READ_SINGLY else {}
    for name in names:
        if (queue := listed.get(name) or counter.queue(vhost, name)) is not None:
            yield queue


def _purge(counter: QueueCounter, queue: Record) -> Loss:
    place = counter.broker.name, queue["vhost"], queue["name"]
    if queue.get("type") == "stream":
        return Loss(*place, 0, detail="Streams can't be purged.")
    strategy = (queue.get("effective_policy_definition") or {}).get("dead-letter-strategy")
    at_least_once = "at-least-once" in (strategy, (queue.get("arguments") or {}).get("x-dead-letter-strategy"))
    count = counter.count(queue, with_unacked=at_least_once)
    # Newer versions also purge the dead letters that a quorum queue still holds [measured on 4.3].
    messages = None if count.ready is None else count.ready + count.dead_lettering
    return Loss(*place, messages, detail=_describe(count, queue, with_unacked=False))


def _deletion(counter: QueueCounter, queue: Record, cause: str = "") -> Loss:
    count = counter.count(queue)
    detail = [cause or why_not_restorable("queue", queue), _describe(count, queue, with_unacked=True)]
    if detail[0] and not cause:
        detail[0] = f"Undo can't restore this queue. {detail[0]}"
    consumers = 0 if cause else count.consumers
    return Loss(counter.broker.name, queue["vhost"], queue["name"], count.total, consumers, " ".join(detail).strip())


def _describe(count: QueueCount, queue: Record, *, with_unacked: bool) -> str:
    if count.ready is None:
        state = queue.get("state")
        return (
            "RabbitMQ has not reported a count yet." if state in {"running", "live", None} else f"The queue is {state}."
        )
    parts = [f"{count.ready:,} {'stored' if queue.get('type') == 'stream' else 'ready'}"]
    if with_unacked and count.unacked != 0:
        parts.append("unacked unknown" if count.unacked is None else f"{count.unacked:,} unacked")
    if count.dead_lettering:
        parts.append(f"{count.dead_lettering:,} awaiting dead lettering")
    if with_unacked:
        plural = "" if count.consumers == 1 else "s"
        parts.append("consumers unknown" if count.consumers is None else f"{count.consumers or 'no'} consumer{plural}")
    return ", ".join(parts) + ("." if count.is_live else ", as of RabbitMQ's last statistics.")


def _delayed_messages(counter: QueueCounter, vhost: str, name: str) -> Iterator[Loss]:
    exchange = counter.calls.read("exchanges", vhost, name)
    if exchange is not None and exchange.get("type") == "x-delayed-message":
        held, detail = exchange.get("messages_delayed"), "Delayed messages that the exchange holds."
        # The plugin counts only on the node that responds [measured].
        if counter.is_cluster():
            held, detail = None, f"{detail} RabbitMQ can't count them across a cluster."
        yield Loss(counter.broker.name, vhost, name, held, detail=detail, kind="exchange")


def _queues_of_user(counter: QueueCounter, user: str) -> Iterator[Loss]:
    by_vhost: dict[str, set[str]] = defaultdict(set)
    for connection in counter.calls.read("connections", "username", user) or ():
        by_vhost[connection["vhost"]].add(connection["name"])
    for vhost, names in by_vhost.items():
        yield from _queues_of_connections(counter, vhost, names)


def _queues_of_shovels(counter: QueueCounter, vhost: str, steps: Sequence[Step]) -> Iterator[Loss]:
    """Yield the temporary source queues of the shovels that stop. Saving a shovel restarts it."""
    # Whoever may only restart a shovel may not see the other vhosts that it reads from.
    sees_all = {
        f"Shovel {step.values['name']}": step.operation != "shovel.restart"
        for step in steps
        if step.operation.startswith("shovel.") or step.values.get("component") == "shovel"
    }
    by_vhost: dict[str, set[str]] = defaultdict(set)
    for connection in counter.connections() if sees_all else ():
        name = str((connection.get("client_properties") or {}).get("connection_name"))
        if name in sees_all and (sees_all[name] or connection["vhost"] == vhost):
            by_vhost[connection["vhost"]].add(connection["name"])
    for own_vhost, names in by_vhost.items():
        yield from _queues_of_connections(counter, own_vhost, names)


def _queues_of_connections(counter: QueueCounter, vhost: str, connections: set[str]) -> Iterator[Loss]:
    """Yield the exclusive and auto-delete queues that RabbitMQ deletes, with messages, when these connections close."""
    temporary = [
        queue
        for queue in counter.queues(vhost).values()
        if (queue.get("exclusive") or queue.get("auto_delete")) and queue.get("messages") != 0
    ]
    for queue in temporary:
        counter.wait_until(partial(_is_reported, counter, queue))
        users = _connections_of(counter, queue)
        if users and users <= connections:
            kind = "exclusive queue is deleted with its connection"
            kind = kind if queue.get("exclusive") else "auto-delete queue is deleted with its last consumer"
            yield _deletion(counter, queue, f"This {kind}.")


def _is_reported(counter: QueueCounter, queue: Record) -> bool:
    return _connections_of(counter, queue) is not None


def _connections_of(counter: QueueCounter, queue: Record) -> set[str] | None:
    """Return the connections that keep a temporary queue alive, or None if RabbitMQ has not reported them all yet."""
    vhost, name = queue["vhost"], queue["name"]
    if queue.get("exclusive"):
        owner = counter.owner(vhost, name)
        return {owner} if owner else None
    listed = counter.consumers(vhost).get(name, [])
    if "" in listed or len(listed) < (counter.count(queue, with_unacked=False).consumers or 0):
        return None
    return set(listed)


def _size(loss: Loss) -> tuple[bool, int, bool, int]:
    return loss.messages is None, loss.messages or 0, loss.consumers is None, loss.consumers or 0
