"""Chooses a route that delivers a message to one queue, and through which that queue's consumer can retry it."""

import re
from dataclasses import dataclass, replace
from functools import cache
from typing import Final

import msgspec

from brokers.core.text.wording import format_truncated_list
from brokers.messages.content.source.claims import Address
from brokers.messages.content.source.finder import Source
from brokers.messages.content.source.paths import MessagePaths
from brokers.messages.ledger.spec import Target
from brokers.messages.sending.routing.consumers import RetryAccess, TargetConsumers
from brokers.messages.sending.routing.destination import Destination, explain_key_obstacle
from brokers.messages.sending.routing.exchanges import TargetExchanges, name_replay_route
from brokers.rabbitmq.own_queues import is_replay_exchange

_MAX_NAMED: Final = 5


@dataclass(eq=False, repr=False)
class QueueRouteChooser:
    """Without `exchanges` and `consumers`, all permissions are assumed. The methods raise BrokerError."""

    target: Target
    paths: MessagePaths
    exchanges: TargetExchanges | None
    consumers: TargetConsumers | None

    def __post_init__(self) -> None:
        self._can_bind_private_key = cache(self._check_private_key)

    def choose(self, queue: str, source: Source, arrival: Address) -> Destination:
        """Return the first route that applies:

        1. The original exchange and key, if they reach only the queue.
        2. Warren's exchange, or the default exchange if the key needn't be kept, if the consumer can retry there.
        3. The original exchange with a private key, if the key needn't be kept.

        Otherwise, the message is held back, or sent by route 2 if nothing is known about the consumer's retries.
        """
        by_name = Destination(b"", queue.encode(), queue)
        received = source.received
        # With the default exchange, the key is only a queue's name.
        if received is None or not received[0]:
            return self.check_retries(by_name, source)
        exchange, key = received
        must_keep_key = self._would_drop(queue, queue.encode(), source, arrival)
        if self.paths.reaches_only(received, queue) and not _is_own(exchange) and self._may_publish(received):
            return Destination(exchange, key, queue, must_keep_key=must_keep_key)
        if must_keep_key or self.target.keep_routing_key:
            return self.check_retries(self._keep_key(queue, key, must_keep_key=must_keep_key), source)
        destination = self.check_retries(by_name, source)
        if not destination.held and not destination.unanswered_queue:
            return destination
        private = Destination(exchange, name_replay_route(queue), queue, uses_private_key=True)
        if self._would_drop(queue, private.routing_key, source, arrival):
            return destination
        if not self._can_bind_private_key(exchange, queue):
            return destination
        private = replace(self.check_retries(private, source), asked_queue=queue)
        return destination if private.held else private

    def check_retries(self, destination: Destination, source: Source) -> Destination:
        """Hold a message back if its consumer's retry would be refused, and mark it if that is unknown."""
        consumers = self.consumers
        queue = destination.queue
        if consumers is None or destination.held or self.is_storage(queue, source):
            return destination
        route = destination.exchange, destination.routing_key
        usual = self._list_usual_routes(queue, source, destination.routing_key)
        if route in usual or self._is_same_but_for_key(route, usual):
            return destination
        answer = consumers.get_answer(queue)
        if answer == "no":
            return replace(destination, asked_queue=queue)
        access = consumers.check_retry(queue, usual, route)
        if access.refused or (answer and not access.is_known):
            return self._hold_back(destination, source, access)
        return destination if access.is_known else replace(destination, asked_queue=queue, unanswered_queue=queue)

    def is_storage(self, queue: str, source: Source) -> bool:
        """Return whether nothing suggests that an application processes a queue's messages."""
        queues = self.paths.topology.queues
        # The topology is empty if Warren may not read it.
        if queue == source.queue and (queue in queues or not queues):
            return False
        if queue not in queues:
            return True
        return self.consumers is None or not self.consumers.has_application(queue)

    def _keep_key(self, queue: str, key: bytes, *, must_keep_key: bool) -> Destination:
        by_name = Destination(b"", queue.encode(), queue, must_keep_key=must_keep_key)
        if key == queue.encode():
            return by_name
        obstacle = self.exchanges.find_obstacle(queue) if self.exchanges else ""
        if not obstacle:
            return replace(by_name, exchange=name_replay_route(queue), routing_key=key, uses_replay_exchange=True)
        if self.target.is_key_optional and not must_keep_key:
            return by_name
        return Destination(held=explain_key_obstacle(obstacle, must_keep_key=must_keep_key))

    def _may_publish(self, address: Address) -> bool:
        return self.exchanges is None or self.exchanges.may_publish(address)

    def _check_private_key(self, exchange: bytes, queue: str) -> bool:
        if _is_own(exchange) or not self.paths.could_bind_privately((exchange, name_replay_route(queue)), queue):
            return False
        return self.exchanges is None or self.exchanges.may_bind_private_key(exchange, queue)

    def _list_usual_routes(self, queue: str, source: Source, new_key: bytes) -> list[Address]:
        """Return the routes through which the queue's consumer gets such a message from its own application."""
        received = source.received
        if received and queue == source.queue and not _is_own(received[0]):
            return [received if received[0] else (b"", queue.encode())]
        key = received[1] if received else new_key
        return [(exchange, key) for exchange in self.paths.list_bound_exchanges(queue)] or [(b"", queue.encode())]

    def _is_same_but_for_key(self, route: Address, usual: list[Address]) -> bool:
        """Only a topic exchange has permissions on routing keys."""
        exchange = route[0]
        kind = self.paths.topology.router.get_exchange_type(exchange.decode(errors="replace"))
        return kind != "topic" and any(exchange == other for other, _ in usual)

    def _would_drop(self, queue: str, new_key: bytes, source: Source, arrival: Address) -> bool:
        """Return whether a message that fails again needs its original key to reach a queue."""
        paths = self.paths
        _, key = source.received or arrival
        if paths.find_dead_end(queue, new_key) is not None and paths.find_dead_end(queue, key) is None:
            return True
        if not source.was_republished or queue != source.queue:
            return False
        # A consumer can derive its error route from the key, as Spring's `error.KEY` does.
        exchange, error_key = arrival
        prefix = error_key.removesuffix(key)
        if not error_key.endswith(key) or prefix[-1:].isalnum() or not paths.find_receivers(arrival):
            return False
        return not paths.find_receivers((exchange, prefix + new_key))

    def _hold_back(self, destination: Destination, source: Source, access: RetryAccess) -> Destination:
        queue = destination.queue
        exchange = destination.exchange.decode(errors="replace") or "amq.default"
        addition = f"|^{re.escape(exchange)}$"
        if access.refused:
            problem = f"its user {', '.join(row.user for row in access.refused)} may not write to {exchange}"
            remedy = f"Add `{addition}` to that user’s write permission, or answer that it doesn’t retry."
        else:
            problem = f"Warren can’t check whether its user may write to {exchange}"
            remedy = "Give it that permission, and answer that it may write there."
        parts = [f"The consumer of {queue} could lose a retry, because {problem}.", remedy]
        others = self.paths.find_receivers(source.received) - {queue} if source.received else frozenset()
        if others and self.target.kind == "own_queue":
            names = format_truncated_list(sorted(others)[:_MAX_NAMED], len(others))
            parts.append(f"The original exchange would also send copies to {names}.")
        needed = tuple(msgspec.structs.replace(row, write=row.write + addition) for row in access.refused)
        return Destination(held=" ".join(parts), asked_queue=queue, needed_permissions=needed)


def _is_own(exchange: bytes) -> bool:
    return is_replay_exchange(exchange.decode(errors="replace"))
