"""Works out whether live counts would show every replayed message that a consumer rejects."""

from collections import defaultdict
from collections.abc import Container, Sequence
from functools import lru_cache
from typing import Final

from brokers.messages.reading.queues.free_space import get_length_limits
from brokers.messages.sending.batch import ReplayMessage
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.topology.reading import Topology

# These stand for rejections that reach no queue, and for those that a count might miss. No queue has such a name.
_DROPPED: Final = ""
_UNSEEN: Final = "?" * 256


class RejectionRoutes:
    """Collects the queues that each target would dead-letter the sent messages to."""

    def __init__(self) -> None:
        self._queues: defaultdict[str, set[str]] = defaultdict(set)
        self.use_topology(Topology({}, {}, ()))

    def use_topology(self, topology: Topology) -> None:
        self._topology = topology
        self._get_queues = lru_cache(maxsize=4096)(self._find_queues)

    def add(self, messages: Sequence[ReplayMessage]) -> None:
        for route, key in {(message.route, message.outgoing.routing_key) for message in messages}:
            for target in route.queues if route else ():
                if _DROPPED not in (queues := self._queues[target.name]):
                    fixed_key = self._topology.dead_letter_settings_by_queue[target.name].key
                    text = key.decode(errors="replace") if fixed_key is None else fixed_key
                    queues |= self._get_queues(target.name, text)

    def end_in(self, target: str, counted: Container[str]) -> bool:
        """Return whether each message that the target rejects would make one of the `counted` queues longer."""
        return all(queue in counted for queue in self._queues.get(target, [_UNSEEN]))

    def are_dropped(self, target: str) -> bool:
        return _DROPPED in self._queues.get(target, ())

    def _find_queues(self, target: str, key: str) -> frozenset[str]:
        router = self._topology.router
        exchange = self._topology.dead_letter_settings_by_queue[target].exchange
        if exchange is None:
            return frozenset({_DROPPED})
        places = [hop.place for hop in router.trace_route(exchange, (key,))]
        exchanges = {exchange, *(place.name for place in places if not place.is_queue)}
        reached = frozenset(place.name for place in places if place.is_queue)
        if not reached:
            return frozenset({_DROPPED})
        # RabbitMQ changes the headers when it dead-letters a message.
        is_certain = "headers" not in map(router.get_exchange_type, exchanges) and not self._holds_rejections(target)
        return reached if is_certain and all(map(self._keeps_messages, reached)) else frozenset({_UNSEEN})

    def _holds_rejections(self, name: str) -> bool:
        """A message that awaits a delayed retry or at-least-once dead-lettering is in no live count."""
        topology = self._topology
        queue = topology.queues[name]
        policy = topology.get_effective_policy(queue)
        retry = get_effective_value("delayed-retry-type", queue.declared_arguments, policy, queue.type)
        return retry not in (None, "disabled") or topology.dead_letter_settings_by_queue[name].keeps

    def _keeps_messages(self, name: str) -> bool:
        topology = self._topology
        queue = topology.permanent_policies.apply_to_queue(topology.queues[name])
        expires = topology.dead_letter_settings_by_queue[name].expires
        return queue.type != "stream" and not expires and not get_length_limits(queue)
