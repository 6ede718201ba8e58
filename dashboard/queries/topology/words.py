"""What becomes of a message, in sentences. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.rabbitmq.header_bindings import compared, requires_all
from brokers.rabbitmq.routing import Destination
from brokers.topology.journey import Death, End
from dashboard import formats

_DEFAULT = "the default exchange"


def exchange_name(name: str) -> str:
    """Return an exchange's name for a sentence."""
    return name or _DEFAULT


def key_name(key: str) -> str:
    """Return a routing key for a sentence."""
    return key or "(empty)"


def names(several: Sequence[str], most: int = 5) -> str:
    """Return names in a row: `a, b and c`, or `a, b and 7 more`."""
    listed = list(several) if len(several) <= most else [*several[: most - 1], f"{len(several) - most + 1} more"]
    return listed[0] if len(listed) == 1 else f"{', '.join(listed[:-1])} and {listed[-1]}"


def binding_text(place: Destination, exchange_type: str) -> str:
    """Return what a binding asks of a message: its key, or the headers that it compares; empty: nothing."""
    if exchange_type == "headers":
        every = "all of" if requires_all(place.arguments) else "any of"
        conditions = [f"{name}={_value(value)}" for name, value in compared(place.arguments).items()]
        return conditions[0] if len(conditions) == 1 else f"{every} {', '.join(conditions)}" if conditions else ""
    return "" if exchange_type == "fanout" else place.key


def death(fate: Death, *, letter: bool) -> tuple[str, str]:
    """Return (tone, sentence) of a message that dies in a queue. `letter`: it has died before, and rests there.

    The tone is `critical` where it is lost by mistake, else empty.
    """
    queue = fate.queue
    if fate.end is End.NEVER:
        return "", f"{queue} is a stream, so messages stay until the retention policy removes them."
    if fate.end is End.DROPPED and letter:
        if fate.ttl_ms is not None:
            return "", f"{queue} drops the message after {_duration(fate.ttl_ms)}."
        return "", f"The message stays in {queue} until it is consumed or replayed."
    when = _when(fate)
    if fate.end is End.DROPPED:
        return "", f"{when}, it is dropped because the queue has no dead-letter exchange."
    via = f"{exchange_name(fate.exchange)} with the key {key_name(fate.onward_key)}"
    if fate.end is End.NO_EXCHANGE:
        return "critical", f"{when}, it is lost because the dead-letter exchange {fate.exchange} does not exist."
    if fate.end is End.NO_ROUTE:
        return "critical", f"{when}, it is lost because {via} does not route to any queue."
    sentence = f"{when}, it goes to {names(fate.queues)} via {via}."
    if fate.again:
        sentence += (
            f" This is a cycle through {names(fate.again)}, so RabbitMQ drops the message unless it was rejected."
        )
    return "", sentence


def _when(fate: Death) -> str:
    ways = ["is rejected"]
    if fate.ttl_ms is not None:
        ways.append(f"expires after {_duration(fate.ttl_ms)}")
    elif Reason.EXPIRED in fate.reasons:
        ways.append("expires")
    if Reason.DELIVERY_LIMIT in fate.reasons:
        ways.append("exceeds the delivery limit")
    if Reason.MAXLEN in fate.reasons:
        ways.append("is pushed out by the length limit")
    return f"If a message in {fate.queue} {_either(ways)}"


def _either(ways: Sequence[str]) -> str:
    return ways[0] if len(ways) == 1 else f"{', '.join(ways[:-1])} or {ways[-1]}"


def _duration(ms: int) -> str:
    return f"{ms} ms" if ms < 1000 else formats.duration(ms / 1000)


def _value(value: Any) -> str:
    if isinstance(value, Mapping | list):
        return "…"
    return "(present)" if value in {None, "undefined"} else str(value)
