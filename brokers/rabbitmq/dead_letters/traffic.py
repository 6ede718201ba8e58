"""Uses bindings to find the queues that receive ordinary traffic as well as dead letters.

Such queues should not be treated as dead-letter queues. An example is an audit queue bound with `#`, which gets a copy
of every message, including those that are dead-lettered for a retry.
"""

from collections.abc import Iterable, Set

from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.routing.keys import Key, StepBudget
from brokers.rabbitmq.routing.simulation import Router

# A placeholder for a wildcard in a routing key. Only another wildcard matches it.
_ANY_WORD = "\0"


def find_queues_fed_by_publishers(
    candidates: Set[str],
    work_queues: Set[str],
    queues: Iterable[DeadLetterSettings],
    router: Router,
    budget: StepBudget,
) -> set[str]:
    """Return the queues in `candidates` that receive ordinary messages, not just dead letters.

    A queue is included if it is bound to an exchange that carries no dead letters, or if it gets copies of the messages
    sent to one of `work_queues`. Raises BudgetSpentError if the topology is too large to analyze.
    """
    fed: set[str] = set()
    if not candidates:
        return fed
    starts = {queue.exchange for queue in queues if queue.exchange} | set(
        map(router.get_alternate_exchange, router.exchanges)
    )
    carry_failures = _find_downstream_exchanges(starts, router)
    for exchange in router.exchanges:
        bindings = [binding for binding in router.get_destinations(exchange) if binding.is_queue]
        budget.spend(len(bindings))
        bound = {binding.name for binding in bindings} & candidates
        if exchange not in carry_failures:
            # Celery, MassTransit and others give every queue an exchange with the same name.
            fed |= bound - {exchange}
        elif bound and router.get_exchange_type(exchange) in {"direct", "topic"}:
            for key in {binding.key for binding in bindings if binding.name in work_queues}:
                example = ".".join(_ANY_WORD if word in {"*", "#"} else word for word in key.split("."))
                reached = router.find_possible_destinations(exchange, Key(example), budget)
                fed |= {name for name, _ in reached} & bound
    return fed


def _find_downstream_exchanges(exchanges: set[str], router: Router) -> set[str]:
    reached, pending = set(exchanges), list(exchanges)
    while pending:
        new = {binding.name for binding in router.get_destinations(pending.pop()) if not binding.is_queue} - reached
        reached |= new
        pending += new
    return reached
