"""Holds each tapped message until a later check of the bindings shows that the tap wasn't its only route."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection
from typing import Final, NamedTuple

from brokers.core import clock
from brokers.messages.tap import queue
from brokers.messages.tap.bindings import BindingCopy, Route
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.management.structs import Binding, Exchange
from brokers.rabbitmq.routing.keys import BudgetSpentError
from brokers.rabbitmq.routing.simulation import Router

MAX_HELD: Final = 20_000
MAX_HELD_BYTES: Final = 32 << 20


class RouteCheck(NamedTuple):
    """The routes that RabbitMQ reported after the monotonic time `started_at`."""

    started_at: float
    routes: frozenset[Route] = frozenset()


class Stranded(NamedTuple):
    """Messages that may have reached only the tap, instead of `queues`. `dropped` more no longer fit in memory."""

    queues: frozenset[str]
    messages: list[Delivery]
    dropped: int = 0
    has_uncounted: bool = False


class Custody:
    """Use from one thread. Another thread may pop from `stranded`."""

    def __init__(self, version: str) -> None:
        self.last_check = RouteCheck(0)
        self.stranded: deque[Stranded] = deque()
        self._version = version
        # Both start with the time of arrival. Only the size of a dropped message remains.
        self._held: deque[tuple[float, Delivery]] = deque()
        self._dropped: deque[tuple[float, int]] = deque()
        self._size = 0

    def __len__(self) -> int:
        return len(self._held) + len(self._dropped)

    def add(self, delivery: Delivery) -> None:
        self._held.append((clock.monotonic(), delivery))
        self._size += delivery.size
        while len(self._held) > MAX_HELD or self._size > MAX_HELD_BYTES:
            arrived_at, oldest = self._held.popleft()
            self._size -= oldest.size
            self._dropped.append((arrived_at, oldest.size))

    def find_lost_copies(self, check: RouteCheck) -> set[BindingCopy]:
        """A new route doesn't make up for a lost one, because there may have been a gap between the two."""
        before = self.last_check.routes
        return {route.copy for route in before} - {route.copy for route in before & check.routes}

    def settle(self, check: RouteCheck, *, has_uncounted: bool) -> None:
        """Apply the next check. First unbind its lost copies, and add all messages that came through them."""
        if lost := self.find_lost_copies(check):
            queues = frozenset(route.queue for route in self.last_check.routes if route.copy in lost)
            has_uncounted = has_uncounted or self._may_have_overflowed()
            self._strand_unmatched(check, queues)
            if self._dropped or has_uncounted:
                self.stranded.append(Stranded(queues, [], len(self._dropped), has_uncounted))
                self._dropped.clear()
        self._held = deque(entry for entry in self._held if entry[0] >= check.started_at)
        self._dropped = deque(entry for entry in self._dropped if entry[0] >= check.started_at)
        self._size = sum(delivery.size for _, delivery in self._held)
        self.last_check = check

    def _may_have_overflowed(self) -> bool:
        """RabbitMQ doesn't report what a queue drops. A queue that is full of large messages is below its limit."""
        total_size = self._size + sum(size for _, size in self._dropped)
        return len(self) >= queue.MAX_LENGTH or total_size > queue.MAX_BYTES // 2

    def _strand_unmatched(self, check: RouteCheck, lost_queues: frozenset[str]) -> None:
        before = self._build_router(self.last_check.routes)
        remaining = self._build_router(self.last_check.routes & check.routes)
        matched: deque[tuple[float, Delivery]] = deque()
        unmatched = defaultdict(list)
        for arrived_at, delivery in self._held:
            expected = _find_queues_by_exchange(before, delivery)
            reached = _find_queues_by_exchange(remaining, delivery)
            # A delivery names only its first exchange, from which it may have passed through any of the others.
            if delivery.exchange.decode(errors="replace") in reached or (reached and reached.keys() == expected.keys()):
                matched.append((arrived_at, delivery))
            else:
                # RabbitMQ removes BCC keys, so a message may seem to have had no route at all.
                unmatched[frozenset[str]().union(*expected.values()) or lost_queues].append(delivery)
        self._held = matched
        self.stranded.extend(Stranded(queues, messages) for queues, messages in unmatched.items())

    def _build_router(self, routes: Collection[Route]) -> Router:
        exchanges = [Exchange(name=route.copy.exchange, type=route.exchange_type) for route in routes]
        bindings = [
            Binding(source=copy.exchange, routing_key=copy.key, arguments=dict(copy.arguments), destination=name)
            for copy, name, *_ in routes
        ]
        return Router((route.queue for route in routes), exchanges, bindings, version=self._version)


def _find_queues_by_exchange(router: Router, delivery: Delivery) -> dict[str, frozenset[str]]:
    key = delivery.routing_key.decode(errors="replace")
    try:
        headers = decode_headers(delivery.properties) or ()
        found = {name: router.find_destination_queues(name, key, headers) for name in router.exchanges}
    except (CodecError, BudgetSpentError):
        # Without a known route, the message is kept.
        return {}
    return {name: queues for name, queues in found.items() if queues}
