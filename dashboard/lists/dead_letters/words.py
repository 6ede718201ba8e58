"""Sentences about dead letters: why messages failed, where they come from, what is wrong. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.registry.details import QueueDetail
from dashboard import formats
from dashboard.queries.wording import and_more, listed

_REASONS = {
    Reason.REJECTED: ("rejected", "a consumer rejects them"),
    Reason.EXPIRED: ("expired", "their TTL expires"),
    Reason.MAXLEN: ("queue full", "the queue is full"),
    Reason.DELIVERY_LIMIT: ("delivery limit", "they exceed the delivery limit"),
}
# Messages that are lost in a cycle, by the reason for which they failed first.
_LOST = {
    Reason.REJECTED: "are rejected twice",
    Reason.EXPIRED: "expire",
    Reason.MAXLEN: "are dropped from a full queue",
    Reason.DELIVERY_LIMIT: "exceed the delivery limit",
}
_SOURCES_NAMED = 2
_SHORT = 20
# As a topic binding has it.
ANY_KEY = "#"


@dataclass(frozen=True, slots=True)
class Wording:
    """Something in a few words, and in whole sentences for hover and focus."""

    short: str
    full: str


def reasons(possible: Sequence[Reason]) -> Wording:
    """Say why messages of a queue can have failed."""
    if not possible:
        return Wording("", "")
    more = f" +{len(possible) - 1}" if len(possible) > 1 else ""
    causes = listed([_REASONS[reason][1] for reason in possible], "or")
    return Wording(f"{_REASONS[possible[0]][0]}{more}", f"Messages are dead-lettered when {causes}.")


def sources(detail: QueueDetail) -> Wording:
    """Say whose messages a queue gets."""
    names, number = detail.dead_letters_of, detail.dead_letter_sources
    if names:
        first = ", ".join(names[:_SOURCES_NAMED])
        short = f"{first} +{formats.count(number - _SOURCES_NAMED)}" if number > _SOURCES_NAMED else first
        return Wording(short, f"This queue receives dead letters from {and_more(names, number)}.")
    if detail.waits:
        return Wording(
            "delay queue", "Messages stay here until their TTL expires, then move on through the dead-letter exchange."
        )
    return Wording("name match only", "Named like a dead-letter queue, but no known queue dead-letters to it.")


def of_dead_letter_queue(fault: Fault) -> Wording:
    """Say what is wrong with a dead-letter queue."""
    if fault.code is Code.EVAPORATES:
        time = _after(fault.ttl_ms)
        why = "This queue has a message TTL, and expired messages are not routed to another queue."
        return Wording(f"Messages are lost after {time}", f"Messages are lost after {time}. {why}")
    if fault.code is Code.CAUGHT:
        name = fault.policy if len(fault.policy) <= _SHORT else f"{fault.policy[: _SHORT - 1]}…"
        return Wording(
            f"Policy {formats.isolated(name)} applies here too",
            f"The policy {formats.isolated(fault.policy)} routes dead letters to this queue, but also matches this "
            "queue, so its own dead letters loop back. Exclude this queue from the policy’s pattern.",
        )
    return Wording("Loses its own dead letters", of_queue(fault, ""))


def of_queue(fault: Fault, set_by: str) -> str:
    """Say what is wrong with where a queue's dead letters go; `set_by` says where its dead-letter exchange is set."""
    exchange = f"the exchange {formats.isolated(fault.exchange)}" if fault.exchange else "the default exchange"
    by = f" ({set_by})" if set_by else ""
    lost = "stay in the queue" if fault.kept else "are lost"
    if fault.code is Code.NO_EXCHANGE:
        return f"Dead letters {lost}: they are routed to {exchange}{by}, which does not exist."
    if fault.code is Code.NO_ROUTE:
        which = "" if fault.key == ANY_KEY else f" with the routing key {formats.isolated(fault.key) or '“”'}"
        if not fault.exchange:
            return (
                f"Dead letters{which} {lost}: they are routed to the default exchange{by}, and no queue has that name."
            )
        return f"Dead letters{which} {lost}: they are routed to {exchange}{by}, which has no matching binding."
    if fault.code is Code.CYCLE:
        which = listed([_LOST[reason] for reason in fault.reasons], "or")
        through = [formats.isolated(name) for name in fault.queues[1:]] if fault.queues else ["delay queues"]
        way = f" through {listed(through, 'and')}" if through else ""
        return (
            f"Messages that {which} {lost}: the dead-letter route is a loop{way}, and RabbitMQ drops looping messages."
        )
    if fault.code is Code.DELETED:
        waits, unused = _after(fault.ttl_ms), _after(fault.unused_ms)
        return (
            f"Messages are lost: their TTL is {waits}, but the queue and its messages are deleted after {unused} "
            "without use. Publishing does not count as use. Set x-expires higher than the message TTL."
        )
    return of_dead_letter_queue(fault).full


def _after(ttl_ms: int | None) -> str:
    if ttl_ms is None:
        return "a while"
    return formats.duration(ttl_ms / 1000) if ttl_ms >= 1000 else f"{ttl_ms} ms"
