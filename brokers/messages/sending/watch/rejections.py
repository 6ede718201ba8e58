"""Works out whether live counts would show every replayed message that a consumer rejects."""

from collections import defaultdict
from collections.abc import Container, Sequence
from functools import lru_cache
from typing import Final

from brokers.messages.reading.queues.free_space import get_length_limits
from brokers.messages.sending.batch import ReplayMessage
from brokers.topology.reading import Topology

# Stands for the rejections that no count would show. No queue has this name.
_UNSEEN: Final = ""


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
                if _UNSEEN not in (queues := self._queues[target.name]):
                    fixed_key = self._topology.dead_letter_settings_by_queue[target.name].key
                    text = key.decode(errors="replace") if fixed_key is None else fixed_key
                    queues |= self._get_queues(target.name, text)

    def end_in(self, target: str, counted: Container[str]) -> bool:
        """Return whether each message that the target rejects would make one of the `counted` queues longer."""
        return all(queue in counted for queue in self._queues.get(target, [_UNSEEN]))

    def _find_queues(self, target: str, key: str) -> frozenset[str]:
        exchange = self._topology.dead_letter_settings_by_queue[target].exchange
        reached = frozenset() if exchange is None else self._topology.router.find_destination_queues(exchange, key)
        return reached if reached and all(map(self._keeps_messages, reached)) else frozenset({_UNSEEN})

    def _keeps_messages(self, name: str) -> bool:
        topology = self._topology
        queue = topology.permanent_policies.apply_to_queue(topology.queues[name])
        expires = topology.dead_letter_settings_by_queue[name].expires
        return queue.type != "stream" and not expires and not get_length_limits(queue)
