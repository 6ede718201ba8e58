"""Declares a scenario's exchanges and queues, and publishes its messages."""

from datetime import UTC, datetime
from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.soak.conservation.scenario import EVENTS, MAX_LENGTH, SPARE, UPSTREAM, Scenario, Service, build_body

DEAD_LETTER_KEY = "failed"
_DEATH = {
    "count": 1,
    "reason": "rejected",
    "queue": UPSTREAM,
    "time": datetime(2026, 1, 1, tzinfo=UTC),
    "exchange": UPSTREAM,
    "routing-keys": ["order.placed"],
}
_INHERITED_HEADERS: dict[str, dict[str, Any]] = {
    "": {},
    "death": {
        "x-death": [_DEATH],
        "x-first-death-exchange": UPSTREAM,
        "x-first-death-queue": UPSTREAM,
        "x-first-death-reason": "rejected",
    },
    "replay": {
        "x-warren-deaths": [_DEATH],
        "x-warren-exchange": UPSTREAM,
        "x-warren-routing-key": "order.placed",
        "x-warren-queue": UPSTREAM,
        "x-warren-replay": "upstream",
        "x-warren-replay-key": "upstream-0-0",
        "x-warren-publish": "upstream-0-0",
        "x-warren-replays": 3,
    },
}


def declare_topology(channel: BlockingChannel, scenario: Scenario) -> None:
    channel.exchange_declare(EVENTS, "topic", durable=True)
    _declare_behind_fanout(channel, SPARE, {})
    _declare_behind_fanout(channel, f"{UPSTREAM}.dlq", {})
    _declare_behind_fanout(channel, UPSTREAM, {"x-dead-letter-exchange": f"{UPSTREAM}.dlq"})
    for dlq, queue_type in scenario.dlqs.items():
        channel.exchange_declare(dlq, "topic", durable=True)
        channel.queue_declare(dlq, durable=True, arguments={"x-queue-type": queue_type})
        channel.queue_bind(dlq, dlq, DEAD_LETTER_KEY if scenario.has_dead_letter_key else "event.#")
    for service in scenario.services:
        declare_service(channel, scenario, service)


def declare_service(channel: BlockingChannel, scenario: Scenario, service: Service, *, limited: bool = False) -> None:
    arguments: dict[str, Any] = {"x-queue-type": service.queue_type, "x-dead-letter-exchange": service.dlq}
    if scenario.has_dead_letter_key:
        arguments["x-dead-letter-routing-key"] = DEAD_LETTER_KEY
    if limited:
        arguments |= {"x-max-length": MAX_LENGTH, "x-overflow": "reject-publish"}
    channel.queue_declare(service.queue, durable=True, arguments=arguments)
    for key in service.keys:
        channel.queue_bind(service.queue, EVENTS, key)
    if service.handler == "ladder":
        _declare_ladder(channel, scenario, service)


def get_retry_delays(service: Service) -> dict[str, int]:
    """Return the TTL of each retry queue in a ladder. Each queue has an exchange of the same name."""
    return {f"retry.{ttl}ms.{service.queue}": ttl for ttl in (10, 30)}


def publish_messages(channel: BlockingChannel, scenario: Scenario) -> None:
    for number, message in enumerate(scenario.messages):
        headers = _INHERITED_HEADERS[message.inherits]
        properties = pika.BasicProperties(delivery_mode=2, message_id=message.message_id, headers=headers)
        for _ in range(message.copies):
            channel.basic_publish(EVENTS, message.key, build_body(number), properties)


def _declare_ladder(channel: BlockingChannel, scenario: Scenario, service: Service) -> None:
    if scenario.replaces_key(service):
        route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": service.queue}
    else:
        route = {"x-dead-letter-exchange": service.queue}
        channel.exchange_declare(service.queue, "fanout", durable=True)
        channel.queue_bind(service.queue, service.queue, "")
    for name, ttl in get_retry_delays(service).items():
        _declare_behind_fanout(channel, name, route | {"x-message-ttl": ttl})


def _declare_behind_fanout(channel: BlockingChannel, name: str, arguments: dict[str, Any]) -> None:
    channel.exchange_declare(name, "fanout", durable=True)
    channel.queue_declare(name, durable=True, arguments=arguments)
    channel.queue_bind(name, name, "")
