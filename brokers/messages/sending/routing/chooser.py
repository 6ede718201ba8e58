"""Applies a replay's target to each message."""

from dataclasses import replace
from typing import Final

from brokers.messages.content.source.claims import Address
from brokers.messages.content.source.finder import Source, SourceFinder
from brokers.messages.ledger.spec import Target
from brokers.messages.sending.routing.consumers import TargetConsumers
from brokers.messages.sending.routing.destination import Destination
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.messages.sending.routing.queue_routes import QueueRouteChooser
from brokers.messages.store import safety_copies

UNKNOWN_SOURCE: Final = (
    "Neither the headers nor the bindings identify one source queue. Choose a target queue, or the original exchange."
)
UNKNOWN_ORIGIN: Final = "The headers don't record where the message came from. Choose a target queue or exchange."
CONFLICT: Final = (
    "The headers don't match the queues that send their failures here, so they may be inherited from another message. "
    "Choose a target queue, for one failure group or routing key at a time."
)
ONLY_DELAYED: Final = "The message expired in a delay queue, and no consumer has rejected it. Choose a target queue."


class DestinationChooser:
    """Without `exchanges` and `consumers`, all permissions are assumed."""

    def __init__(
        self,
        target: Target,
        sources: SourceFinder,
        exchanges: TargetExchanges | None,
        consumers: TargetConsumers | None,
    ) -> None:
        self._target = target
        self._sources = sources
        self._paths = sources.target_paths
        self._routes = QueueRouteChooser(target, self._paths, exchanges, consumers)

    def choose(self, source: Source, arrival: Address) -> Destination:
        """`arrival` is how the message reached the queue that it is in. Raises BrokerError."""
        destination = self._choose_route(source, arrival)
        if destination.held or not self._drops_rejection(destination, source):
            return destination
        return replace(destination, drops_rejection=True)

    def _choose_route(self, source: Source, arrival: Address) -> Destination:
        target = self._target
        if target.kind == "queue":
            return self._routes.choose(target.queue, source, arrival)
        if target.kind == "exchange":
            key = source.origin.routing_key if source.origin else arrival[1]
            if target.key is not None:
                key = target.key.encode()
            return self._routes.check_retries(self._reach_exchange((target.exchange.encode(), key), source), source)
        destination = self._send_back(source, arrival)
        if destination.held or not self._sources.is_local:
            return destination
        return replace(destination, safety_note=self._explain_possible_miss(destination, source))

    def _drops_rejection(self, destination: Destination, source: Source) -> bool:
        queue = destination.queue
        if not source.has_failed or self._paths.keeps_rejections(queue, destination.routing_key):
            return False
        if queue == source.queue:
            # The consumer saved this failure itself, unless it has RabbitMQ's reason.
            return not source.was_republished or bool(source.origin and source.origin.reason)
        return queue not in self._paths.queues_with_error_queue and not self._routes.is_storage(queue, source)

    def _explain_possible_miss(self, destination: Destination, source: Source) -> str:
        if source.queue and destination.queue != source.queue:
            was_replaced = self._paths.was_replaced(source.queue, destination.address)
            return "" if was_replaced else safety_copies.MISSED_SOURCE_QUEUE
        return safety_copies.UNCERTAIN_SOURCE if source.is_uncertain else ""

    def _send_back(self, source: Source, arrival: Address) -> Destination:
        origin = source.origin
        if source.has_conflict:
            return Destination(held=CONFLICT)
        if origin and origin.reason == "expired" and self._paths.is_delay_queue(source.queue):
            return Destination(held=ONLY_DELAYED)
        # Through the default exchange, a failed message's original route is its source queue.
        if self._target.kind == "own_queue" or (origin and origin.died and not origin.exchange and not origin.queue):
            if not source.queue:
                return Destination(held=UNKNOWN_SOURCE)
            return self._routes.choose(source.queue, source, arrival)
        if origin is None:
            return Destination(held=UNKNOWN_ORIGIN)
        if source.queue and (origin.route == (b"", source.queue.encode()) or self._is_delayed(origin.route, source)):
            return self._routes.choose(source.queue, source, arrival)
        return self._reach_exchange(origin.route, source)

    def _is_delayed(self, address: Address, source: Source) -> bool:
        """Return whether an address reaches the source queue only by way of other queues."""
        is_direct = source.queue in self._paths.find_receivers(address)
        return not is_direct and source.queue in self._paths.iter_reachable(address)

    def _reach_exchange(self, address: Address, source: Source) -> Destination:
        receivers = self._paths.find_receivers(address)
        if not receivers or source.queue in self._paths.iter_reachable(address):
            return Destination(*address, source.queue)
        return Destination(*address, min(receivers))
