"""Declares a scenario's exchanges, queues and policy, and publishes its messages."""

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.soak.default_replay.seeds import DLQ, WORK, Scenario
from tests.support.rabbitmq.brokers import TestBroker

DELAY_MS = 200
LADDER_STEPS = 2
_DELAY_QUEUE_EXPIRES_MS = 15_000
_TOPIC_PATTERNS = {"same": ["order.*"], "all": ["#"], "one key": ["order.paid"], "unrelated": ["invoice.*"]}
_DIRECT_KEYS = {
    "same": ["order.created", "order.paid"],
    "all": ["order.created", "order.paid", "invoice.sent"],
    "one key": ["order.paid"],
    "unrelated": ["invoice.sent"],
}
_HEADER_MATCHES = {
    "same": {"kind": "order"},
    "all": {},
    "one key": {"event": "order.paid"},
    "unrelated": {"kind": "invoice"},
}


def declare_topology(broker: TestBroker, vhost: str, channel: BlockingChannel, scenario: Scenario) -> list[str]:
    """Return the queues that must get nothing from a replay."""
    channel.queue_declare(DLQ, durable=True, arguments={"x-queue-type": scenario.dlq_type})
    settings = _declare_failure_route(channel, scenario)
    _declare_work_queue(broker, vhost, channel, scenario, settings)
    if scenario.consumer.ladder == "exchanges":
        _declare_ladder(channel)
    if scenario.exchange_type == "default":
        return []
    others = _declare_exchanges(channel, scenario.exchange_type)
    _subscribe(channel, scenario.exchange_type, WORK, "same")
    for index, subscription in enumerate(scenario.subscribers):
        queue = f"subscriber{index}"
        channel.queue_declare(queue, durable=True)
        _subscribe(channel, scenario.exchange_type, queue, subscription)
        others.append(queue)
    return others


def publish_message(channel: BlockingChannel, scenario: Scenario, number: int) -> None:
    exchange = scenario.exchange
    key = scenario.get_key(number)
    properties = pika.BasicProperties(delivery_mode=2, headers={"kind": "order", "event": key})
    if scenario.is_scheduled:
        key = declare_expiring_delay_queue(channel, f"scheduled.{key}", exchange, key)
        exchange = ""
    channel.basic_publish(exchange, key, b"%d" % number, properties)


def declare_expiring_delay_queue(channel: BlockingChannel, name: str, exchange: str, key: str) -> str:
    arguments = {
        "x-message-ttl": DELAY_MS,
        "x-expires": _DELAY_QUEUE_EXPIRES_MS,
        "x-dead-letter-exchange": exchange,
        "x-dead-letter-routing-key": key,
    }
    channel.queue_declare(name, durable=True, arguments=arguments)
    return name


def _declare_failure_route(channel: BlockingChannel, scenario: Scenario) -> dict[str, object]:
    """Return the work queue's dead-letter settings."""
    route = scenario.failure_route
    if route == "default":
        return {"dead-letter-exchange": "", "dead-letter-routing-key": DLQ}
    channel.exchange_declare("errors", "topic" if route == "topic" else "fanout", durable=True)
    channel.queue_bind(DLQ, "errors", "order.*")
    if scenario.exchange_type == "default" or scenario.retries_replace_key:
        channel.queue_bind(DLQ, "errors", WORK)
    if route == "republished":
        return {}
    if route == "parked":
        arguments = {"x-message-ttl": DELAY_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": WORK}
        channel.queue_declare("work.retry", durable=True, arguments=arguments)
        return {"dead-letter-exchange": "", "dead-letter-routing-key": "work.retry"}
    return {"dead-letter-exchange": "errors"}


def _declare_work_queue(
    broker: TestBroker, vhost: str, channel: BlockingChannel, scenario: Scenario, dead_lettering: dict[str, object]
) -> None:
    target = scenario.target
    limits = {
        "message-ttl": target.ttl_ms,
        "expires": target.expires_ms,
        "max-length": target.max_length,
        "overflow": target.overflow,
    }
    settings = dead_lettering | {name: value for name, value in limits.items() if value}
    arguments = {"x-queue-type": target.queue_type}
    if target.uses_policy and settings:
        broker.api("PUT", f"policies/{vhost}/work", {"pattern": "^work$", "definition": settings, "apply-to": "queues"})
    else:
        arguments |= {f"x-{name}": value for name, value in settings.items()}
    channel.queue_declare(WORK, durable=True, arguments=arguments)


def _declare_ladder(channel: BlockingChannel) -> None:
    channel.exchange_declare("requeue", "fanout", durable=True)
    channel.queue_bind(WORK, "requeue")
    for step in range(1, LADDER_STEPS + 1):
        arguments = {"x-message-ttl": step * DELAY_MS, "x-dead-letter-exchange": "requeue"}
        channel.exchange_declare(f"retry.{step}", "fanout", durable=True)
        channel.queue_declare(f"work.retry.{step}", durable=True, arguments=arguments)
        channel.queue_bind(f"work.retry.{step}", f"retry.{step}")


def _declare_exchanges(channel: BlockingChannel, exchange_type: str) -> list[str]:
    """Return the queue for unroutable messages, if there is one."""
    if exchange_type == "exchange-to-exchange":
        channel.exchange_declare("orders", "topic", durable=True)
        channel.exchange_declare("billing", "fanout", durable=True)
        channel.exchange_bind("billing", "orders", "order.*")
        return []
    if exchange_type == "alternate":
        channel.exchange_declare("fallback", "topic", durable=True)
        channel.exchange_declare("orders", "direct", durable=True, arguments={"alternate-exchange": "fallback"})
        return []
    if exchange_type == "direct":
        channel.exchange_declare("unrouted", "fanout", durable=True)
        channel.queue_declare("unrouted", durable=True)
        channel.queue_bind("unrouted", "unrouted")
        channel.exchange_declare("orders", "direct", durable=True, arguments={"alternate-exchange": "unrouted"})
        return ["unrouted"]
    channel.exchange_declare("orders", exchange_type, durable=True)
    return []


def _subscribe(channel: BlockingChannel, exchange_type: str, queue: str, subscription: str) -> None:
    if exchange_type == "headers":
        channel.queue_bind(queue, "orders", "", {"x-match": "all", **_HEADER_MATCHES[subscription]})
        return
    exchange = "orders"
    if exchange_type == "alternate":
        exchange = "fallback"
    if exchange_type == "exchange-to-exchange" and subscription == "same":
        exchange = "billing"
    keys = _DIRECT_KEYS if exchange_type == "direct" else _TOPIC_PATTERNS
    for key in keys[subscription]:
        channel.queue_bind(queue, exchange, key)
