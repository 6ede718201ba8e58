"""Describes bindings and dead-letter outcomes for the topology page."""

from collections.abc import Mapping
from typing import Any

from brokers.core.text import formats
from brokers.core.text.wording import join_as_english_list, join_names
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.routing.header_bindings import get_arguments_to_match, must_match_all_headers
from brokers.rabbitmq.routing.simulation import Destination
from brokers.topology.journey import DeadLetterStep, End


def describe_binding(place: Destination, exchange_type: str) -> str:
    """Describe a binding's routing key or header conditions. Empty if it matches every message."""
    if exchange_type == "headers":
        every = "all of" if must_match_all_headers(place.arguments) else "any of"
        conditions = [
            f"{name}={_format_header_value(value)}" for name, value in get_arguments_to_match(place.arguments).items()
        ]
        return conditions[0] if len(conditions) == 1 else f"{every} {', '.join(conditions)}" if conditions else ""
    return "" if exchange_type == "fanout" else place.key


def describe_dead_letter_outcome(fate: DeadLetterStep, *, is_dead_letter: bool) -> tuple[str, str]:
    """Return (severity, text) for a failed message. The severity is "critical" if a misconfiguration would lose it."""
    queue = fate.queue
    if fate.end is End.NEVER:
        return "", f"{queue} is a stream, so messages stay until the retention policy removes them."
    if fate.end is End.DROPPED and is_dead_letter:
        if fate.ttl_ms is not None:
            return "", f"{queue} drops the message after {_format_duration(fate.ttl_ms)}."
        return "", f"The message stays in {queue} until it is consumed or replayed."
    when = _describe_dead_letter_triggers(fate)
    if fate.end is End.DROPPED:
        return "", f"{when}, it is dropped because the queue has no dead-letter exchange."
    exchange = fate.exchange or "the default exchange"
    key = fate.onward_key or "(empty)"
    via = f"{exchange} with the key {key}"
    if fate.end is End.NO_EXCHANGE:
        return "critical", f"{when}, it is lost because the dead-letter exchange {fate.exchange} does not exist."
    if fate.end is End.NO_ROUTE:
        return "critical", f"{when}, it is lost because {via} does not route to any queue."
    detail = f"{when}, it goes to {join_names(fate.queues)} via {via}."
    if fate.again:
        detail += (
            f" This is a cycle through {join_names(fate.again)}, so RabbitMQ drops the message unless it was rejected."
        )
    return "", detail


def _describe_dead_letter_triggers(fate: DeadLetterStep) -> str:
    ways = ["is rejected"]
    if fate.ttl_ms is not None:
        ways.append(f"expires after {_format_duration(fate.ttl_ms)}")
    elif Reason.EXPIRED in fate.reasons:
        ways.append("expires")
    if Reason.DELIVERY_LIMIT in fate.reasons:
        ways.append("exceeds the delivery limit")
    if Reason.MAXLEN in fate.reasons:
        ways.append("is pushed out by the length limit")
    return f"If a message in {fate.queue} {join_as_english_list(ways, 'or')}"


def _format_duration(ms: int) -> str:
    return f"{ms} ms" if ms < 1000 else formats.format_duration(ms / 1000)


def _format_header_value(value: Any) -> str:
    if isinstance(value, Mapping | list):
        return "…"
    return "(present)" if value in {None, "undefined"} else str(value)
