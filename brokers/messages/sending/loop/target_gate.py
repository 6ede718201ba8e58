"""Keeps a replay from publishing a message while one of its target queues is down or full.

RabbitMQ would nack such a message but still deliver it to its other target queues. To avoid this, the replay waits for
the queue to recover, and skips the message after a timeout. If a message is nacked despite these checks, the replay
stops sending to that set of queues.

A replay with a `TargetPacer` also waits for a queue that would drop a message, and pauses instead of skipping.
"""

import logging
from collections.abc import Sequence

from brokers.core import clock
from brokers.messages.errors import ReplayPausedError
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.sending.batch import ReplayMessage
from brokers.messages.sending.loop.target_pacer import TargetPacer
from brokers.messages.sending.loop.target_probe import FreeSpace, TargetQueueInspector
from brokers.messages.sending.preparing.risks import RiskCheck
from brokers.messages.sending.preparing.routes import Route, Routes, TargetQueue, describe_unavailable_queue
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, fetch_topology

logger = logging.getLogger(__name__)

# How long a replay waits for a queue that is down.
DOWN_AT_MOST_S = 75.0
# A paced replay waits all the time, so only a longer wait is worth reporting.
_REPORT_AFTER_S = 3.0
_RECHECK_DOWN_S, _RECHECK_FULL_S = 2.0, 0.05
AFTER_NACK = "RabbitMQ rejected an earlier message on this route. The rejected message may still have reached a queue."


def fetch_routes(broker: Broker, vhost: str) -> Routes:
    """Fetch a vhost's exchanges and bindings, to work out which queues each message will reach.

    If the request is refused, return an empty routing table. The replay can still run, but must treat every nacked
    message as possibly delivered. A temporary failure raises UnreachableError.
    """
    try:
        return Routes(fetch_topology(broker, vhost))
    except BrokerError as error:
        if isinstance(error, UnreachableError):
            raise
        logger.info("Could not read the routes of %s on %s: %s", vhost, broker.name, error.detail)
        return Routes(Topology({}, {}, ()))


class TargetAvailabilityGuard:
    """Delays a replay's messages while a target queue is down or full. `waits_for` explains a delay to the user."""

    def __init__(
        self, routes: Routes, probe: TargetQueueInspector, pacer: TargetPacer | None, risks: RiskCheck
    ) -> None:
        self.waits_for = ""
        # How many messages a nack has put in doubt, and whether any were held back.
        self.doubts = 0
        self.has_held_back = False
        self._routes, self._probe = routes, probe
        self._pacer = pacer
        self._risks = risks
        self._running: set[Route] = set()
        self._nacked: set[Route] = set()
        self._down: set[Route] = set()
        self._closed: dict[Route, str] = {}
        self._rooms: dict[str, FreeSpace] = {}
        self._down_since: float | None = None
        self._full_since: float | None = None
        self._recheck_at = 0.0

    def try_add_to_next_batch(self, message: ReplayMessage, *, idle: bool) -> bool:
        """Return True if a message can join the next batch, or False if it must wait for a target queue.

        If the wait has timed out, the message is marked as held back and True is returned, so that it is logged with
        the batch but not published.

        Pass `idle=True` if no published messages are awaiting confirms, because queue lengths can be measured reliably
        only then. Raises BrokerError or ReplayPausedError.
        """
        if message.outcome is not MessageOutcome.INTENT:
            return True
        # The message may have waited for long since it was read.
        if obstacle := self._risks.check_owners(message.outgoing):
            message.outcome, message.entry.note = MessageOutcome.HELD, obstacle
            return True
        route = self._routes.get_route(message.outgoing)
        limited = self._list_limited_queues(route, message)
        if route in self._running and not limited:
            self._admit(message, route)
            self.waits_for = ""
            return True
        may_go = (
            route not in self._closed
            and clock.monotonic() >= self._recheck_at
            and self._is_route_available(route, idle=idle)
            and self._has_capacity(route, limited, message, idle=idle)
        )
        if route in self._closed:
            message.outcome, message.entry.note = MessageOutcome.HELD, self._closed[route]
            self.has_held_back = True
        elif not may_go:
            return False
        else:
            self._admit(message, route)
        self.waits_for = ""
        return True

    def classify_nack(self, message: ReplayMessage) -> MessageOutcome:
        """Classify a nacked message as refused, or as in doubt if it may still have reached a queue."""
        route = self._routes.get_route(message.outgoing)
        if route.is_nack_proof_of_non_delivery:
            return MessageOutcome.REFUSED
        self._running.discard(route)
        self._nacked.add(route)
        self.doubts += 1
        return MessageOutcome.DOUBT

    def _admit(self, message: ReplayMessage, route: Route) -> None:
        message.route = route
        # A route that needs no check still uses up the space that other routes count on.
        for queue in route.queues:
            if queue.name in self._rooms:
                size = self._measure_size(message)
                self._rooms[queue.name].reserve(1, size)
                if self._pacer:
                    self._pacer.record_sent(queue, size)

    def _list_limited_queues(self, route: Route, message: ReplayMessage) -> Sequence[TargetQueue]:
        if self._pacer is None:
            return route.queues_needing_capacity_check
        return self._pacer.list_limited_queues(route.queues, message.outgoing)

    def _measure_size(self, message: ReplayMessage) -> int:
        """Some queues count a message's properties too. The pacer must never exceed a limit, so it assumes that."""
        return len(message.body) + (len(message.outgoing.properties) if self._pacer else 0)

    def _is_route_available(self, route: Route, *, idle: bool) -> bool:
        if route in self._running:
            return True
        if route in self._nacked and not idle:
            return False
        is_suspect = route in self._nacked or route in self._down or any(queue.is_stopped for queue in route.queues)
        stopped = self._probe.fetch_stopped_queue_names() if is_suspect else ()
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
        # All queues share one timeout, because a node failure takes many down at once.
        self._down_since = self._down_since or clock.monotonic()
        self._schedule_route_recheck_or_give_up(
            route, describe_unavailable_queue(down), self._down_since + DOWN_AT_MOST_S, _RECHECK_DOWN_S
        )
        return False

    def _has_capacity(self, route: Route, queues: Sequence[TargetQueue], message: ReplayMessage, *, idle: bool) -> bool:
        """Return whether a message fits in each of these queues."""
        size = self._measure_size(message)
        for queue in queues:
            room = self._rooms.get(queue.name)
            if room and room.is_valid_for(queue) and room.count_messages_that_fit(1, size):
                continue
            if not idle:
                return False
            if self._pacer:
                room = self._pacer.measure_free_space(queue, message.outgoing.destination, size)
            else:
                room = self._probe.measure_free_space(queue, size)
            self._rooms[queue.name] = room
            if not room.count_messages_that_fit(1, size):
                self._wait_for_room(route, room)
                return False
        if queues:
            self._full_since = None
        return True

    def _wait_for_room(self, route: Route, room: FreeSpace) -> None:
        now = clock.monotonic()
        self._full_since = self._full_since or now
        until = self._full_since + room.wait_s
        if self._pacer and now >= until:
            raise ReplayPausedError(room.reason)
        self._schedule_route_recheck_or_give_up(route, room.reason, until, _RECHECK_FULL_S)
        if self._pacer and now - self._full_since < _REPORT_AFTER_S:
            self.waits_for = ""

    def _schedule_route_recheck_or_give_up(self, route: Route, reason: str, until: float, recheck_s: float) -> None:
        if clock.monotonic() >= until:
            self._closed[route] = reason
        else:
            self.waits_for, self._recheck_at = reason, clock.monotonic() + recheck_s
