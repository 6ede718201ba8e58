"""Finds the queues that a target's failed messages pass through."""

from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter, DeadLetterSettings
from brokers.rabbitmq.libraries import find_retry_queues
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.rabbitmq.routing.keys import Key, StepBudget
from brokers.topology.reading import Topology


class FailureRoutes:
    """The routes of one vhost. Its methods raise BudgetSpentError if the topology is too large."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        self._budget = StepBudget()
        self._settings = topology.dead_letter_settings_by_queue
        self._router = DeadLetterRouter(self._settings.values(), topology.router, self._budget)

    def find_retry_and_failure_queues(self, target: str) -> tuple[set[str], set[str]]:
        """Return the queues in which a target's failed messages wait for a retry, and those in which they end up."""
        queues = self._topology.queues
        routes = self._topology.dead_letter_routes
        reached = self._find_next_queues(self._settings[target])
        final = reached | {name for name, sources in routes.dead_letter_queues.items() if target in sources.names}
        # Libraries that republish failed messages name their queues after the work queue, such as `orders_error`.
        final |= {name for name in queues if name.startswith(target) and derive_work_queue_name(name) == target}
        retry = self._find_delay_queues(target, final) | (reached & routes.waiting)
        # Some libraries delay messages in the client, which no route shows.
        retry |= set(find_retry_queues(target, queues))
        return retry - {target}, final - retry - {target}

    def _find_delay_queues(self, target: str, final: set[str]) -> set[str]:
        """Return the queues whose expired messages reach the target, directly or through other queues with a TTL."""
        others = [queue for queue in self._settings.values() if queue.exchange is not None and queue.name != target]
        found = set()
        for queue in others:
            # Messages can have their own TTL, but dead-lettering removes it.
            may_delay = queue.expires or queue.name not in final
            if may_delay and (target in self._find_next_queues(queue) or self._returns_by_name(queue, target)):
                found.add(queue.name)
        next_queues = {queue.name: self._find_next_queues(queue) for queue in others if queue.expires}
        while earlier := {name for name in next_queues.keys() - found if next_queues[name] & found}:
            self._budget.spend(len(next_queues))
            found |= earlier
        return found

    def _find_next_queues(self, queue: DeadLetterSettings) -> set[str]:
        return {name for name, _ in self._router.find_dead_letter_targets(queue)}

    def _returns_by_name(self, queue: DeadLetterSettings, target: str) -> bool:
        """Return whether a shared wait queue accepts the target's name as a key, for the default exchange."""
        if queue.exchange or queue.key is not None:
            return False
        key = Key(target)
        exchanges = {binding.source for binding in self._topology.bindings if binding.destination == queue.name}
        return any(name == queue.name for each in exchanges for name, _ in self._router.find_destinations((each, key)))
