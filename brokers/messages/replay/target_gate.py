"""Keeps a replay from publishing what RabbitMQ would nack while leaving a copy behind: see `routes`.

A message waits while one of its queues is down or full, and is held back if that lasts. A nack that comes all the same
puts the message in doubt and closes its route, so no more messages are in doubt than were in flight.
"""

from __future__ import annotations

import logging
import time

from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.page import PageLetter
from brokers.messages.replay.routes import Route, Routes, describe_down, describe_full
from brokers.messages.replay.target_probe import Room, TargetProbe
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, read_topology

logger = logging.getLogger(__name__)

# How long a replay waits for a queue that is down, and for consumers to make room in a full one.
DOWN_AT_MOST_S = 75.0
FULL_AT_MOST_S = 10.0
_RECHECK_DOWN_S, _RECHECK_FULL_S = 2.0, 0.05
AFTER_NACK = "RabbitMQ rejected an earlier message on this route. The rejected message may still have reached a queue."


def read_routes(broker: Broker, vhost: str) -> Routes:
    """Read a vhost's routes. If the broker doesn't return them, every route is unknown and every nack is in doubt."""
    try:
        return Routes(read_topology(broker, vhost))
    except BrokerError as error:
        logger.info("Could not read the routes of %s on %s: %s", vhost, broker.name, error.sentence)
        return Routes(Topology({}, {}, ()))


class TargetGate:
    """Decides for one pass when each message may be published. `waits_for` explains why the next one may not yet."""

    def __init__(self, routes: Routes, probe: TargetProbe) -> None:
        self.waits_for = ""
        # How many messages a nack has put in doubt, and whether any were held back.
        self.doubts = 0
        self.has_held_back = False
        self._routes, self._probe = routes, probe
        self._running: set[Route] = set()
        self._nacked: set[Route] = set()
        self._down: set[Route] = set()
        self._closed: dict[Route, str] = {}
        self._rooms: dict[str, Room] = {}
        self._down_since: float | None = None
        self._full_since: float | None = None
        self._recheck_at = 0.0

    def admit(self, letter: PageLetter, *, idle: bool) -> bool:
        """Return whether a message can join the next page, either to be sent or marked as held back.

        `idle`: no message is in flight, so the broker's counts include all that were admitted. Raises BrokerError.
        """
        if letter.outcome is not LetterOutcome.INTENT:
            return True
        route = self._routes.of(letter.outgoing)
        may_go = (
            route not in self._closed
            and time.monotonic() >= self._recheck_at
            and self._is_running(route, idle=idle)
            and self._reserve(route, len(letter.source.letter.body), idle=idle)
        )
        if route in self._closed:
            letter.outcome, letter.entry.note = LetterOutcome.HELD, self._closed[route]
            self.has_held_back = True
        elif not may_go:
            return False
        self.waits_for = ""
        return True

    def judge_nack(self, letter: PageLetter) -> LetterOutcome:
        """Return the outcome of a message that RabbitMQ nacked."""
        route = self._routes.of(letter.outgoing)
        if route.nack_is_final:
            return LetterOutcome.REFUSED
        self._running.discard(route)
        self._nacked.add(route)
        self.doubts += 1
        return LetterOutcome.DOUBT

    def _is_running(self, route: Route, *, idle: bool) -> bool:
        if route in self._running:
            return True
        if route in self._nacked and not idle:
            return False
        is_suspect = route in self._nacked or route in self._down or any(queue.is_stopped for queue in route.queues)
        stopped = self._probe.stopped() if is_suspect else ()
        down = next((queue for queue in route.queues if queue.name in stopped), None)
        if down is None and route in self._nacked:
            self._closed[route] = AFTER_NACK
            return False
        if down is None:
            self._running.add(route)
            return True
        # The queue's failure explains the nack, so the route opens again once the queue is back.
        self._nacked.discard(route)
        self._down.add(route)
        # One period for all queues: a node takes many down at once.
        self._down_since = self._down_since or time.monotonic()
        self._wait(route, describe_down(down), self._down_since + DOWN_AT_MOST_S, _RECHECK_DOWN_S)
        return False

    def _reserve(self, route: Route, size: int, *, idle: bool) -> bool:
        """Reserve room for a message in each queue that needs it, or in none."""
        queues = route.must_have_room
        for queue in queues:
            if queue.name in self._rooms and self._rooms[queue.name].fitting(1, size):
                continue
            if not idle:
                return False
            room = self._rooms[queue.name] = self._probe.measure(queue, size)
            if not room.fitting(1, size):
                self._full_since = self._full_since or time.monotonic()
                until = self._full_since + (FULL_AT_MOST_S if room.may_grow else 0)
                self._wait(route, describe_full(queue), until, _RECHECK_FULL_S)
                return False
        for queue in queues:
            self._rooms[queue.name].take(1, size)
            self._full_since = None
        return True

    def _wait(self, route: Route, reason: str, until: float, recheck_s: float) -> None:
        if time.monotonic() >= until:
            self._closed[route] = reason
        else:
            self.waits_for, self._recheck_at = reason, time.monotonic() + recheck_s
