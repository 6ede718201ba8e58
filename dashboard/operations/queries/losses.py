"""Counts the messages that operations would destroy, using live data from the broker.

All functions can raise BrokerError.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from brokers.core.units.plurals import pluralize
from brokers.rabbitmq.operations.documents import explain_why_not_restorable
from brokers.rabbitmq.operations.operation import Record, Step
from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.policy_losses import build_policy_edit, count_messages_lost_by_policy_edits
from dashboard.operations.queries.queue_counter import QueueCount, QueueCounter
from dashboard.operations.queries.route_losses import find_lost_dead_letter_routes
from dashboard.operations.queries.shovel_losses import count_messages_lost_by_starting_shovel

# Deleting a user is a revocation, which always applies. It takes the user's temporary queues with it.
DELETES_ON_REQUEST: Final = frozenset({"queue.purge", "queue.delete", "user.delete"})


def find_losses(counter: QueueCounter, steps: Sequence[Step]) -> tuple[Loss, ...]:
    """Return the messages that the operations would destroy, and the dead-letter routes that they would remove."""
    deleted = count_messages_lost_by_steps(counter, steps)
    return _add_indirect_losses(counter, steps, deleted)


def find_side_effect_losses(counter: QueueCounter, steps: Sequence[Step]) -> tuple[Loss, ...]:
    """Return the part of `find_losses` that the operations don't name, without counting the rest."""
    counted = count_messages_lost_by_steps(
        counter, [step for step in steps if step.operation not in DELETES_ON_REQUEST]
    )
    deleted = [loss for loss in counted if loss.is_side_effect]
    return _add_indirect_losses(counter, steps, deleted)


def _add_indirect_losses(counter: QueueCounter, steps: Sequence[Step], deleted: Sequence[Loss]) -> tuple[Loss, ...]:
    """Add the losses that depend on how messages are routed after all steps."""
    overflows = (loss for step in steps for loss in count_messages_lost_by_starting_shovel(counter, step))
    losses = _keep_largest((*deleted, *overflows))
    counts = {(loss.vhost, loss.name): loss.messages or 0 for loss in losses if loss.kind == "queue"}
    # A message that is deleted at once doesn't count again for its route.
    routes = (
        replace(loss, messages=max(0, (loss.messages or 0) - counts.get((vhost, loss.name), 0)))
        for vhost, own_steps in _group_by_vhost(steps).items()
        for loss in find_lost_dead_letter_routes(counter, vhost, own_steps)
    )
    return (*losses, *routes)


def _keep_largest(losses: Iterable[Loss]) -> tuple[Loss, ...]:
    largest: dict[str, Loss] = {}
    for loss in losses:
        largest[loss.key] = max(largest.get(loss.key, loss), loss, key=_loss_sort_key)
    return tuple(largest.values())


def _group_by_vhost(steps: Sequence[Step]) -> dict[str, list[Step]]:
    by_vhost: dict[str, list[Step]] = defaultdict(list)
    for step in steps:
        by_vhost[step.values.get("vhost", "")].append(step)
    return by_vhost


def count_messages_at_risk(broker: Broker, steps: Sequence[Step], *, patient: bool = False) -> tuple[Loss, ...]:
    """Return how many messages the given operations would destroy in each queue.

    RabbitMQ's statistics are a few seconds old. For the final count just before the operations run, pass `patient=True`
    to wait until the statistics are refreshed.
    """
    with QueueCounter(broker, patient=patient) as counter:
        return count_messages_lost_by_steps(counter, steps)


def count_messages_lost_by_deleting_vhost(broker: Broker, vhost: str, *, patient: bool = False) -> tuple[Loss, ...]:
    with QueueCounter(broker, patient=patient) as counter:
        exchanges = counter.calls.fetch_json("exchanges", vhost, disable_stats="true") or ()
        delayed = [row["name"] for row in exchanges if row["type"] == "x-delayed-message"]
        return (
            *(_count_messages_lost_by_deletion(counter, queue) for queue in counter.get_queues(vhost).values()),
            *(loss for name in delayed for loss in _count_delayed_messages_in_exchange(counter, vhost, name)),
        )


def count_messages_lost_by_steps(counter: QueueCounter, steps: Sequence[Step]) -> tuple[Loss, ...]:
    """Count the messages that the given operations would destroy at once, reusing an open `QueueCounter`.

    Unlike `find_losses`, this suits a single step of a series, because only the whole series shows which routes remain.
    """
    return _keep_largest(
        loss
        for vhost, own_steps in _group_by_vhost(steps).items()
        for loss in _count_messages_lost_in_vhost(counter, vhost, own_steps)
    )


def _count_messages_lost_in_vhost(counter: QueueCounter, vhost: str, steps: Sequence[Step]) -> Iterator[Loss]:
    def list_target_names(operation: str) -> list[str]:
        return [step.values["name"] for step in steps if step.operation == operation]

    for queue in counter.iter_queues(vhost, list_target_names("queue.delete")):
        yield _count_messages_lost_by_deletion(counter, queue)
    for queue in counter.iter_queues(vhost, list_target_names("queue.purge")):
        yield _count_messages_lost_by_purge(counter, queue)
    for name in list_target_names("exchange.delete"):
        yield from _count_delayed_messages_in_exchange(counter, vhost, name)
    for user in list_target_names("user.delete"):
        yield from _count_messages_lost_by_deleting_user(counter, user)
    if closed := list_target_names("connection.close"):
        for loss in _count_messages_lost_by_disconnect(counter, vhost, set(closed)):
            yield replace(loss, is_side_effect=True)
    for loss in _count_messages_lost_by_stopping_shovels(counter, vhost, steps):
        yield replace(loss, is_side_effect=True)
    if edits := [edit for step in steps if (edit := build_policy_edit(counter.calls, step)) is not None]:
        yield from count_messages_lost_by_policy_edits(counter, vhost, edits)


def _count_messages_lost_by_purge(counter: QueueCounter, queue: Record) -> Loss:
    place = counter.broker.name, queue["vhost"], queue["name"]
    if queue.get("type") == "stream":
        return Loss(*place, 0, detail="Streams can't be purged.")
    strategy = (queue.get("effective_policy_definition") or {}).get("dead-letter-strategy")
    at_least_once = "at-least-once" in (strategy, (queue.get("arguments") or {}).get("x-dead-letter-strategy"))
    count = counter.count_messages(queue, with_unacked=at_least_once)
    # Newer versions also purge the dead letters that a quorum queue still holds (observed on 4.3).
    messages = None if count.ready is None else count.ready + count.dead_lettering
    return Loss(*place, messages, detail=_describe_message_counts(count, queue, with_unacked=False))


def _count_messages_lost_by_deletion(counter: QueueCounter, queue: Record, cause: str = "") -> Loss:
    count = counter.count_messages(queue)
    detail = [
        cause or explain_why_not_restorable("queue", queue),
        _describe_message_counts(count, queue, with_unacked=True),
    ]
    if detail[0] and not cause:
        detail[0] = f"Undo can't restore this queue. {detail[0]}"
    consumers = 0 if cause else count.consumers
    return Loss(counter.broker.name, queue["vhost"], queue["name"], count.total, consumers, " ".join(detail).strip())


def _describe_message_counts(count: QueueCount, queue: Record, *, with_unacked: bool) -> str:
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
        consumers = count.consumers
        parts.append(
            "consumers unknown" if consumers is None else f"{consumers or 'no'} {pluralize('consumer', consumers)}"
        )
    return ", ".join(parts) + ("." if count.is_live else ", as of RabbitMQ's last statistics.")


def _count_delayed_messages_in_exchange(counter: QueueCounter, vhost: str, name: str) -> Iterator[Loss]:
    exchange = counter.calls.fetch_json("exchanges", vhost, name)
    if exchange is not None and exchange.get("type") == "x-delayed-message":
        held, detail = exchange.get("messages_delayed"), "Delayed messages that the exchange holds."
        # The plugin counts messages only on the node that responds.
        if counter.is_cluster:
            held, detail = None, f"{detail} RabbitMQ can't count them across a cluster."
        yield Loss(counter.broker.name, vhost, name, held, detail=detail, kind="exchange")


def _count_messages_lost_by_deleting_user(counter: QueueCounter, user: str) -> Iterator[Loss]:
    by_vhost: dict[str, set[str]] = defaultdict(set)
    for connection in counter.calls.fetch_json("connections", "username", user) or ():
        by_vhost[connection["vhost"]].add(connection["name"])
    for vhost, names in by_vhost.items():
        yield from _count_messages_lost_by_disconnect(counter, vhost, names)


def _count_messages_lost_by_stopping_shovels(
    counter: QueueCounter, vhost: str, steps: Sequence[Step]
) -> Iterator[Loss]:
    """Stopping or editing a shovel disconnects it. RabbitMQ then deletes its source queue if that is temporary."""
    # Permission to restart a shovel doesn't include seeing the other vhosts that it reads from.
    sees_all = {
        f"Shovel {step.values['name']}": step.operation != "shovel.restart"
        for step in steps
        if step.operation.startswith("shovel.") or step.values.get("component") == "shovel"
    }
    by_vhost: dict[str, set[str]] = defaultdict(set)
    for connection in counter.list_connections() if sees_all else ():
        name = str((connection.get("client_properties") or {}).get("connection_name"))
        if name in sees_all and (sees_all[name] or connection["vhost"] == vhost):
            by_vhost[connection["vhost"]].add(connection["name"])
    for own_vhost, names in by_vhost.items():
        yield from _count_messages_lost_by_disconnect(counter, own_vhost, names)


def _count_messages_lost_by_disconnect(counter: QueueCounter, vhost: str, connections: set[str]) -> Iterator[Loss]:
    """RabbitMQ deletes an exclusive or auto-delete queue when the last connection that uses it closes."""
    temporary = [
        queue for queue in counter.get_queues(vhost).values() if _is_temporary(queue) and queue.get("messages") != 0
    ]
    for queue in temporary:
        counter.wait_until(partial(_can_find_queue_connections, counter, queue, connections))
        if _find_queue_connections(counter, queue, connections):
            yield _count_messages_lost_with_connection(counter, queue)


def find_queues_lost_by_disconnect(
    counter: QueueCounter, vhost: str, connections: set[str]
) -> Iterator[tuple[Loss, set[str]]]:
    """Yield each queue, even an empty one, that closing these connections may delete, and the connections that keep it.

    A queue whose connections RabbitMQ hasn't reported yet is included, with all of `connections`.
    """
    temporary = [queue for queue in counter.get_queues(vhost).values() if _is_temporary(queue)]
    for listed in temporary:
        counter.wait_until(partial(_can_find_queue_connections, counter, listed, connections))
        # The queue may have grown or disappeared during the wait.
        if (queue := counter.get_queues(vhost).get(listed["name"])) is None:
            continue
        holders = _find_queue_connections(counter, queue, connections)
        if holders is None:
            cause = "This temporary queue may be deleted: RabbitMQ hasn't reported its connection yet."
            yield _count_messages_lost_by_deletion(counter, queue, cause), connections
        elif holders:
            yield _count_messages_lost_with_connection(counter, queue), holders


def _is_temporary(queue: Record) -> bool:
    return bool(queue.get("exclusive") or queue.get("auto_delete"))


def _count_messages_lost_with_connection(counter: QueueCounter, queue: Record) -> Loss:
    kind = "exclusive queue is deleted with its connection"
    kind = kind if queue.get("exclusive") else "auto-delete queue is deleted with its last consumer"
    return _count_messages_lost_by_deletion(counter, queue, f"This {kind}.")


def _can_find_queue_connections(counter: QueueCounter, queue: Record, closing: set[str]) -> bool:
    is_gone = queue["name"] not in counter.get_queues(queue["vhost"])
    return is_gone or _find_queue_connections(counter, queue, closing) is not None


def _find_queue_connections(counter: QueueCounter, queue: Record, closing: set[str]) -> set[str] | None:
    """Return the connections that keep an exclusive or auto-delete queue, if all of them are in `closing`.

    The result is empty if the queue survives, and None if RabbitMQ hasn't reported all of its connections yet.
    """
    vhost, name = queue["vhost"], queue["name"]
    listed = counter.get_consumer_connections(vhost).get(name, [])
    if set(listed) - closing - {""}:
        return set()
    if queue.get("exclusive"):
        # Only the owner can consume, which saves a request for most of these queues.
        owner = next(filter(None, listed), "") or counter.get_queue_owner_connection(vhost, name)
        return {owner} & closing if owner else None
    consumers = counter.count_messages(queue, with_unacked=False).consumers
    if "" in listed or len(listed) < (1 if consumers is None else consumers):
        return None
    return set(listed)


def _loss_sort_key(loss: Loss) -> tuple[bool, int, bool, int]:
    return loss.messages is None, loss.messages or 0, loss.consumers is None, loss.consumers or 0
