"""Narrows down which queues could take part in dead-lettering when a vhost's routes can't be followed."""

from collections.abc import Iterable, Mapping, Sequence

from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.structs import Binding


def find_dead_letter_candidates(
    queues_by_vhost: Mapping[str, Sequence[DeadLetterSettings]], bindings: Iterable[Binding] | None
) -> set[tuple[str, str]]:
    """Return the (vhost, name) of each queue that may be a dead-letter queue or a delay queue.

    Exchange types are not needed. Pass None if the bindings are unknown too.
    """
    by_source: dict[tuple[str, str], list[Binding]] = {}
    for binding in bindings or ():
        by_source.setdefault((binding.vhost, binding.source), []).append(binding)
    found: set[tuple[str, str]] = set()
    for vhost, queues in queues_by_vhost.items():
        names = {queue.name for queue in queues if queue.expires and queue.exchange is not None}
        names |= {queue.key for queue in queues if queue.exchange == "" and queue.key}
        exchanges = list({queue.exchange for queue in queues if queue.exchange})
        if exchanges and bindings is None:
            names = {queue.name for queue in queues}
        for exchange in exchanges:
            for binding in by_source.pop((vhost, exchange), ()):
                if binding.destination_type == "queue":
                    names.add(binding.destination)
                else:
                    exchanges.append(binding.destination)
        found |= {(vhost, name) for name in names}
    return found
