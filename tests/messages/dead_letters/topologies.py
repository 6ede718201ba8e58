"""Dead-letter topologies, as inputs for pure functions and as broker definitions."""

from collections.abc import Sequence
from typing import Any

from brokers.rabbitmq.dead_letters.queues import DeadLetterRoutes, find_dead_letter_routes
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.structs import Binding, Exchange
from brokers.rabbitmq.routing.simulation import Router


def exchange(name: str, kind: str = "direct") -> Exchange:
    return Exchange(name=name, vhost="v", type=kind)


def build_binding(source: str, queue: str, key: str = "") -> Binding:
    return Binding(source=source, vhost="v", destination=queue, destination_type="queue", routing_key=key)


def find_routes(
    queues: Sequence[DeadLetterSettings],
    exchanges: Sequence[Exchange] = (),
    bindings: Sequence[Binding] = (),
    version: str = "",
) -> DeadLetterRoutes:
    return find_dead_letter_routes(queues, Router([one.name for one in queues], exchanges, bindings), version=version)


def sources(found: DeadLetterRoutes) -> dict[str, tuple[str, ...]]:
    return {name: one.names for name, one in found.dead_letter_queues.items()}


# One policy gives a dead-letter exchange and a TTL to work queues, and to their dead-letter queue as well.
CAUGHT_BY_POLICY: dict[str, Any] = {
    "exchanges": [
        {
            "name": "jobs.dlx",
            "type": "fanout",
            "durable": True,
            "auto_delete": False,
            "internal": False,
            "arguments": {},
        }
    ],
    "queues": [
        {"name": name, "durable": True, "auto_delete": False, "arguments": {}}
        for name in ("jobs.one", "jobs.two", "jobs.dlq")
    ],
    "bindings": [
        {
            "source": "jobs.dlx",
            "destination": "jobs.dlq",
            "destination_type": "queue",
            "routing_key": "",
            "arguments": {},
        }
    ],
    "policies": [
        {
            "name": "jobs",
            "pattern": "^jobs\\.",
            "apply-to": "queues",
            "priority": 0,
            "definition": {"dead-letter-exchange": "jobs.dlx", "message-ttl": 604_800_000},
        }
    ],
}
# A work queue with a TTL, and a retry queue that routes messages back to it.
BEHIND_RETRY: dict[str, Any] = {
    "exchanges": [
        {"name": name, "type": "direct", "durable": True, "auto_delete": False, "internal": False, "arguments": {}}
        for name in ("mail", "mail.dlx")
    ],
    "queues": [
        {"name": name, "durable": True, "auto_delete": False, "arguments": arguments}
        for name, arguments in (
            (
                "mail.send",
                {
                    "x-message-ttl": 3_600_000,
                    "x-dead-letter-exchange": "mail.dlx",
                    "x-dead-letter-routing-key": "expired",
                },
            ),
            (
                "mail.send.retry.5s",
                {"x-message-ttl": 5000, "x-dead-letter-exchange": "mail", "x-dead-letter-routing-key": "send"},
            ),
            ("mail.too-late", {}),
        )
    ],
    "bindings": [
        {
            "source": source,
            "destination": queue,
            "destination_type": "queue",
            "routing_key": key,
            "arguments": {},
        }
        for source, queue, key in (("mail", "mail.send", "send"), ("mail.dlx", "mail.too-late", "expired"))
    ],
    "policies": [],
}
