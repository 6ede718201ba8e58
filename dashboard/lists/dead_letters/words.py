"""Sentences about dead letters: why messages died, where they come from, what is wrong. Pure."""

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
    Reason.EXPIRED: ("expired", "their time is up"),
    Reason.MAXLEN: ("queue full", "the queue is full"),
    Reason.DELIVERY_LIMIT: ("delivery limit", "they are returned too often"),
}
# Messages that are lost in a cycle, by the reason for which they died first.
_LOST = {
    Reason.REJECTED: "are rejected twice",
    Reason.EXPIRED: "expire",
    Reason.MAXLEN: "are pushed out of a full queue",
    Reason.DELIVERY_LIMIT: "are returned too often",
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
    """Say why letters of a queue can have died."""
    if not possible:
        return Wording("", "")
    more = f" +{len(possible) - 1}" if len(possible) > 1 else ""
    causes = listed([_REASONS[reason][1] for reason in possible], "or")
    return Wording(f"{_REASONS[possible[0]][0]}{more}", f"Messages are dead-lettered when {causes}.")


def sources(detail: QueueDetail) -> Wording:
    """Say whose letters a queue gets."""
    names, number = detail.dead_letters_of, detail.dead_letter_sources
    if names:
        first = ", ".join(names[:_SOURCES_NAMED])
        short = f"{first} +{formats.count(number - _SOURCES_NAMED)}" if number > _SOURCES_NAMED else first
        return Wording(short, f"Dead letters of {and_more(names, number)}.")
    if detail.waits:
        return Wording("only delayed", "Messages wait here for their time, and then go on by its dead-letter exchange.")
    return Wording(
        "only by name", "It is named like a dead-letter queue, but no queue that Warren knows dead-letters to it."
    )


def of_dead_letter_queue(fault: Fault) -> Wording:
    """Say what is wrong with a dead-letter queue."""
    if fault.code is Code.EVAPORATES:
        time = _after(fault.ttl_ms)
        why = "the queue has a time to live, and nowhere to send its own dead letters"
        return Wording(f"Letters are lost after {time}", f"Letters are lost after {time} here: {why}.")
    if fault.code is Code.CAUGHT:
        name = fault.policy if len(fault.policy) <= _SHORT else f"{fault.policy[: _SHORT - 1]}…"
        return Wording(
            f"Policy {formats.isolated(name)} applies here too",
            f"The policy {formats.isolated(fault.policy)} makes this the dead-letter queue of others and applies to "
            "it as well, so its own dead letters come back to it. Exclude it by the policy’s pattern.",
        )
    return Wording("Loses its own dead letters", of_queue(fault, ""))


def of_queue(fault: Fault, set_by: str) -> str:
    """Say what is wrong with where a queue's dead letters go; `set_by` says where its dead-letter exchange is set."""
    exchange = f"the exchange {formats.isolated(fault.exchange)}" if fault.exchange else "the default exchange"
    by = f" ({set_by})" if set_by else ""
    lost = "stay in the queue" if fault.kept else "are lost"
    if fault.code is Code.NO_EXCHANGE:
        return f"Dead letters {lost}: they go to {exchange}{by}, which does not exist."
    if fault.code is Code.NO_ROUTE:
        which = "" if fault.key == ANY_KEY else f" with the key {formats.isolated(fault.key) or '“”'}"
        if not fault.exchange:
            return f"Dead letters{which} {lost}: they go to the default exchange{by}, and no queue has that name."
        return f"Dead letters{which} {lost}: they go to {exchange}{by}, which has no binding for them."
    if fault.code is Code.CYCLE:
        which = listed([_LOST[reason] for reason in fault.reasons], "or")
        through = [formats.isolated(name) for name in fault.queues[1:]] if fault.queues else ["delay queues"]
        way = f" through {listed(through, 'and')}" if through else ""
        return f"Messages that {which} {lost}: the dead-letter route is a loop{way}, and RabbitMQ drops messages in it."
    if fault.code is Code.DELETED:
        waits, unused = _after(fault.ttl_ms), _after(fault.unused_ms)
        return (
            f"Messages are lost: they wait here for {waits}, but the queue deletes itself with them after {unused} "
            "without use. Publishing is no use of a queue. Set x-expires to more than its time to live."
        )
    return of_dead_letter_queue(fault).full


def _after(ttl_ms: int | None) -> str:
    if ttl_ms is None:
        return "a while"
    return formats.duration(ttl_ms / 1000) if ttl_ms >= 1000 else f"{ttl_ms} ms"
