"""Counts the messages that full queues would drop to make room for new ones, using live data from the broker.

A publisher can't see this loss, because the queue confirms the new message and drops its oldest one. Only the exchanges
and queues on the messages' route are read, unless a full queue has a dead-letter exchange.

All functions can raise BrokerError.
"""

import math
import sys
from collections import defaultdict, deque
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

import msgspec

from brokers.messages.reading.queues.free_space import (
    counts_properties,
    get_length_limits,
    get_limits_that_drop_messages,
    get_limits_that_reject_messages,
)
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.queues import get_dead_letter_settings
from brokers.rabbitmq.errors import ServerSideError
from brokers.rabbitmq.management.decoding import decode_object
from brokers.rabbitmq.management.structs import ApiStruct, Binding, Exchange, Policy, Queue
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.policies.vhost import VhostPolicies, is_temporary_policy
from brokers.rabbitmq.routing.keys import ANY_KEY, Key, StepBudget
from brokers.rabbitmq.routing.simulation import DEFAULT_EXCHANGE, Router, get_cc_routing_keys
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.queue_counter import READ_SINGLY, QueueCounter, estimate_ready_bytes

_KEYS_KEPT: Final = 1000


@dataclass(slots=True)
class _Inflow:
    """The messages that one queue would receive, and some of their routing keys."""

    count: int = 0
    body_bytes: int = 0
    property_bytes: int = 0
    keys: set[Key] = field(default_factory=set)


class Arrivals:
    """Predicts which queues receive the messages that are published to one exchange, and what those queues drop."""

    def __init__(self, counter: QueueCounter, vhost: str, exchange: str) -> None:
        self._counter = counter
        self._vhost = vhost
        self._exchange = exchange
        self._inflows: dict[str, _Inflow] = defaultdict(_Inflow)
        self._queues: dict[str, Queue | None] = {}

    def add(self, message: RawMessage, count: int = 1) -> frozenset[str]:
        """Record that a message will be published `count` times, and return the queues that will receive it."""
        key, headers = message.routing_key.decode(errors="replace"), _decode_headers(message)
        if self._exchange == DEFAULT_EXCHANGE:
            names = frozenset(name for name in (key, *get_cc_routing_keys(headers)) if self._get_queue(name))
        else:
            names = self._router.find_destination_queues(self._exchange, key, headers)
        for name in names:
            inflow = self._inflows[name]
            inflow.count += count
            inflow.body_bytes += count * len(message.body)
            inflow.property_bytes += count * len(message.properties)
            if len(inflow.keys) < _KEYS_KEPT:
                inflow.keys.add(Key(key))
        return names

    def add_with_any_key(self, count: int, size: int) -> None:
        """Record messages whose routing keys are unknown, for every queue that the exchange can reach."""
        reached = self._router.find_possible_destinations(self._exchange, ANY_KEY, StepBudget(sys.maxsize))
        for name in {name for name, _ in reached}:
            self._inflows[name].count += count
            self._inflows[name].body_bytes += count * size
        for name, key in reached:
            self._inflows[name].keys.add(key)

    def add_rejected(self, name: str, count: int) -> None:
        """Record that a queue will dead-letter up to `count` of its ready messages."""
        if (queue := self._get_queue(name)) is None:
            return
        ready = self._count_ready(queue)
        self._inflows[name].keys.add(Key(name))
        if ready != 0:
            self._pass_on(queue, min(count, ready or count), self._find_dead_letter_targets(queue))

    def find_losses(self) -> tuple[Loss, ...]:
        """Return what each queue would drop. Messages that are dead-lettered to a queue with room are not lost.

        Call this once, after the last `add`.
        """
        losses: dict[str, Loss] = {}
        passed_on: dict[str, int] = defaultdict(int)
        pending = deque((name, frozenset({name})) for name in sorted(self._inflows))
        while pending:
            name, visited = pending.popleft()
            # A stream's limits are its retention.
            if (queue := self._get_queue(name)) is None or queue.type == "stream":
                continue
            excess, detail = self._count_excess(queue)
            if excess <= passed_on[name]:
                continue
            targets = self._find_dead_letter_targets(queue)
            # RabbitMQ drops a message that overflows in a cycle.
            if targets and targets.keys().isdisjoint(visited):
                self._pass_on(queue, excess - passed_on[name], targets)
                passed_on[name] = excess
                pending.extend((target, visited | {target}) for target in sorted(targets))
            elif not get_limits_that_reject_messages(queue):
                broker = self._counter.broker.name
                losses[name] = Loss(broker, self._vhost, name, excess, detail=detail, is_side_effect=True)
        return tuple(losses.values())

    def _count_excess(self, queue: Queue) -> tuple[int, str]:
        """Return the most messages that would leave a queue because it is full, and an explanation."""
        if not (limits := get_limits_that_drop_messages(queue)) or not self._inflows[queue.name].count:
            return 0, ""
        inflow, ready = self._inflows[queue.name], self._count_ready(queue)
        if ready is None:
            return inflow.count, "The queue has a length limit, and its message count is unavailable."
        counts = f"{ready:,} ready and {inflow.count:,} new"
        if "max-length-bytes" in limits:
            most = limits["max-length-bytes"]
            room = most - inflow.body_bytes
            if counts_properties(queue.type, self._version):
                room -= inflow.property_bytes
            if room < 0 or not self._fits(queue, room):
                detail = (
                    f"{counts} can exceed the max-length-bytes of {most:,}, so the queue drops its oldest messages."
                )
                return ready + (inflow.count if room < 0 else 0), detail
        most = limits.get("max-length", sys.maxsize)
        detail = f"{counts} exceed the max-length of {most:,}, so the queue drops its oldest messages."
        return max(0, ready + inflow.count - most), detail

    def _count_ready(self, queue: Queue) -> int | None:
        counter = self._counter
        ready = counter.count_ready_messages({"vhost": self._vhost, "name": queue.name, "exclusive": queue.exclusive})
        if ready is None:
            return counter.get_queues(self._vhost).get(queue.name, {}).get("messages_ready")
        return ready

    def _fits(self, queue: Queue, room: int) -> bool:
        """Return whether a queue's ready messages have at most `room` bytes. Only the statistics have their size."""
        size = None

        def is_decided() -> bool:
            nonlocal size
            ready, listed = self._count_ready(queue), self._fetch_statistics(queue)
            size = None if ready is None else estimate_ready_bytes(listed, ready)
            if ready is not None and size is None:
                # Prometheus has the size even if the management API's statistics are disabled.
                size = estimate_ready_bytes(self._load_polled_statistics(queue), ready)
            return size is not None and (size <= room or listed.get("messages_ready") == ready)

        self._counter.wait_until(is_decided)
        return size is not None and size <= room

    def _fetch_statistics(self, queue: Queue) -> dict[str, int]:
        if queue.name in UNNAMEABLE or len(self._inflows) > READ_SINGLY:
            return dict(self._counter.get_statistics(self._vhost).get(queue.name, {}))
        columns = "messages_ready,message_bytes_ready"
        return self._counter.call_api_as_monitoring_user("queues", self._vhost, queue.name, columns=columns) or {}

    def _load_polled_statistics(self, queue: Queue) -> dict[str, float]:
        broker = self._counter.broker
        snapshot = get_latest_snapshot(broker.pk)
        polled = broker.objects_seen.filter(kind=Kind.QUEUE, vhost=self._vhost, name=queue.name).first()
        if snapshot is None or polled is None:
            return {}
        ready, size = (snapshot.table(Kind.QUEUE).get_value(polled.slot, name) for name in ("ready", "message_bytes"))
        return {"messages_ready": ready, "message_bytes_ready": size} if ready > 0 and size > 0 else {}

    def _find_dead_letter_targets(self, queue: Queue) -> dict[str, set[Key]]:
        """Return the queues that receive a queue's dead letters, with their keys, or none if some would be dropped."""
        settings = get_dead_letter_settings(queue.name, queue.declared_arguments, queue.effective_policy or {})
        if settings.exchange is None:
            return {}
        if settings.key is None:
            keys = {*self._binding_keys.get(queue.name, ()), *self._inflows[queue.name].keys}
        else:
            keys = {Key(settings.key)}
        targets: dict[str, set[Key]] = defaultdict(set)
        for key in keys:
            reached = self._vhost_router.find_possible_destinations(settings.exchange, key, StepBudget(sys.maxsize))
            if all(accepted != key for _, accepted in reached):
                return {}
            for name, accepted in reached:
                targets[name].add(accepted)
        return targets

    def _pass_on(self, source: Queue, count: int, targets: dict[str, set[Key]]) -> None:
        inflow = self._inflows[source.name]
        size = inflow.body_bytes / (inflow.count or 1)
        queues = filter(None, map(self._get_queue, targets))
        if any("max-length-bytes" in get_length_limits(queue) for queue in queues):
            self._counter.wait_until(lambda: bool(self._fetch_statistics(source).get("message_bytes_ready")))
            listed = self._fetch_statistics(source)
            size = max(size, (listed.get("message_bytes_ready") or 0) / (listed.get("messages_ready") or 1))
        for name, keys in targets.items():
            target = self._inflows[name]
            target.count += count
            target.body_bytes += math.ceil(count * size)
            target.keys |= keys

    def _get_queue(self, name: str) -> Queue | None:
        """Return a queue with the policies that apply now, which its statistics show only seconds later."""
        if name and name not in self._queues:
            queue = self._fetch_queue(name)
            self._queues[name] = queue and self._policies.apply_to_queue(queue)
        return self._queues.get(name)

    def _fetch_queue(self, name: str) -> Queue | None:
        if name in UNNAMEABLE or max(len(self._queues), len(self._inflows)) > READ_SINGLY:
            return self._all_queues.get(name)
        try:
            return self._fetch_object(Queue, "queues", name)
        except ServerSideError:
            # Only the list has a queue whose node is down.
            return self._all_queues.get(name)

    def _fetch_object[S: ApiStruct](self, kind: type[S], path: str, name: str) -> S | None:
        record = self._counter.call_api_as_monitoring_user(path, self._vhost, name, disable_stats="true")
        return None if record is None else decode_object(msgspec.json.encode(record), kind)

    @cached_property
    def _version(self) -> str:
        return self._counter.fetch_version()

    @cached_property
    def _policies(self) -> VhostPolicies:
        regular = self._counter.fetch_objects(Policy, "policies", self._vhost)
        operator = self._counter.fetch_objects(Policy, "operator-policies", self._vhost)
        permanent = tuple(policy for policy in regular if not is_temporary_policy(policy.name))
        return VhostPolicies(permanent, tuple(operator), self._version if regular or operator else "")

    @cached_property
    def _all_queues(self) -> dict[str, Queue]:
        return self._counter.decode_queue_settings(self._vhost)

    @cached_property
    def _router(self) -> Router:
        """A router for the exchanges that the messages can pass through."""
        exchanges: list[Exchange] = []
        bindings: list[Binding] = []
        names = [self._exchange]
        for name in names:
            if name in UNNAMEABLE or len(names) > READ_SINGLY:
                return self._vhost_router
            if (exchange := self._fetch_object(Exchange, "exchanges", name)) is None:
                continue
            own = self._counter.fetch_objects(Binding, "exchanges", self._vhost, name, "bindings", "source")
            exchanges.append(exchange)
            bindings += own
            following = {binding.destination for binding in own if binding.destination_type == "exchange"}
            following.add(Router((), [exchange], (), self._policies.policies).get_alternate_exchange(name))
            names += sorted(following - {DEFAULT_EXCHANGE, *names})
        return self._build_router({binding.destination for binding in bindings}, exchanges, bindings)

    @cached_property
    def _vhost_router(self) -> Router:
        exchanges = self._counter.fetch_objects(Exchange, "exchanges", self._vhost)
        return self._build_router(
            self._all_queues, exchanges, self._counter.fetch_objects(Binding, "bindings", self._vhost)
        )

    @cached_property
    def _binding_keys(self) -> dict[str, list[Key]]:
        return self._vhost_router.get_binding_keys_by_queue(StepBudget(sys.maxsize))

    def _build_router(self, queues: Collection[str], exchanges: list[Exchange], bindings: list[Binding]) -> Router:
        return Router(queues, exchanges, bindings, self._policies.policies, self._version)


def _decode_headers(message: RawMessage) -> Table:
    try:
        return decode_headers(message.properties) or ()
    except CodecError:
        # The publisher refuses such a message.
        return ()
