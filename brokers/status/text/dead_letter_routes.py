"""Describes the source queues, dead-letter reasons and misconfigurations of dead-letter queues."""

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list, join_as_english_list
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.details import QueueDetail

_REASONS = {
    Reason.REJECTED: "a consumer rejects them",
    Reason.EXPIRED: "their TTL expires",
    Reason.MAXLEN: "the queue is full",
    Reason.DELIVERY_LIMIT: "they exceed the delivery limit",
}
# Describes messages lost in a loop, by their original dead-letter reason.
_LOST = {
    Reason.REJECTED: "are rejected twice",
    Reason.EXPIRED: "expire",
    Reason.MAXLEN: "are dropped from a full queue",
    Reason.DELIVERY_LIMIT: "exceed the delivery limit",
}
_SOURCES_NAMED = 2
_SHORT = 20
# The wildcard used in topic bindings.
ANY_KEY = "#"


@dataclass(frozen=True, slots=True)
class LabelWithTooltip:
    short: str
    full: str


def describe_dead_letter_reasons(possible: Sequence[Reason]) -> str:
    if not possible:
        return ""
    causes = join_as_english_list([_REASONS[reason] for reason in possible], "or")
    return f"Messages arrive here when {causes}."


def describe_source_queues(detail: QueueDetail) -> LabelWithTooltip:
    names, number = detail.dead_letters_of, detail.dead_letter_sources
    if names:
        first = ", ".join(names[:_SOURCES_NAMED])
        short = f"{first} +{formats.format_count(number - _SOURCES_NAMED)}" if number > _SOURCES_NAMED else first
        return LabelWithTooltip(short, f"This queue receives dead letters from {format_truncated_list(names, number)}.")
    if detail.dead_letter_override:
        return LabelWithTooltip("marked manually", "A member marked this queue as a dead-letter queue.")
    if detail.waits:
        return LabelWithTooltip(
            "delay queue", "Messages stay here until their TTL expires, then move on through the dead-letter exchange."
        )
    return LabelWithTooltip("name match only", "Named like a dead-letter queue, but no known queue dead-letters to it.")


def describe_dlq_misconfiguration(fault: DeadLetterProblem) -> LabelWithTooltip:
    if fault.code is Code.EVAPORATES:
        time = _format_ttl(fault.ttl_ms)
        why = "This queue has a message TTL, and expired messages are not routed to another queue."
        return LabelWithTooltip(f"Messages are lost after {time}", f"Messages are lost after {time}. {why}")
    if fault.code is Code.CAUGHT:
        name = fault.policy if len(fault.policy) <= _SHORT else f"{fault.policy[: _SHORT - 1]}…"
        return LabelWithTooltip(
            f"Policy {formats.isolate_bidi_text(name)} applies here too",
            f"The policy {formats.isolate_bidi_text(fault.policy)} routes dead letters to this queue, but also "
            "matches this "
            "queue, so its own dead letters loop back. Exclude this queue from the policy’s pattern.",
        )
    return LabelWithTooltip("Loses its own dead letters", describe_routing_problem(fault, ""))


def describe_routing_problem(fault: DeadLetterProblem, set_by: str) -> str:
    """`set_by` is a phrase that names the queue argument or policy that sets the dead-letter exchange."""
    exchange = f"the exchange {formats.isolate_bidi_text(fault.exchange)}" if fault.exchange else "the default exchange"
    by = f" ({set_by})" if set_by else ""
    lost = "stay in the queue" if fault.kept else "are lost"
    if fault.code is Code.NO_EXCHANGE:
        return f"Dead letters {lost}: they are routed to {exchange}{by}, which does not exist."
    if fault.code is Code.NO_ROUTE:
        which = "" if fault.key == ANY_KEY else f" with the routing key {formats.isolate_bidi_text(fault.key) or '“”'}"
        if not fault.exchange:
            return (
                f"Dead letters{which} {lost}: they are routed to the default exchange{by}, and no queue has that name."
            )
        return f"Dead letters{which} {lost}: they are routed to {exchange}{by}, which has no matching binding."
    if fault.code is Code.CYCLE:
        which = join_as_english_list([_LOST[reason] for reason in fault.reasons], "or")
        through = [formats.isolate_bidi_text(name) for name in fault.queues[1:]] if fault.queues else ["delay queues"]
        way = f" through {join_as_english_list(through, 'and')}" if through else ""
        return (
            f"Messages that {which} {lost}: the dead-letter route is a loop{way}, and RabbitMQ drops looping messages."
        )
    if fault.code is Code.DELETED:
        waits, unused = _format_ttl(fault.ttl_ms), _format_ttl(fault.unused_ms)
        return (
            f"Messages are lost: their TTL is {waits}, but the queue and its messages are deleted after {unused} "
            "without use. Publishing does not count as use. Set x-expires higher than the message TTL."
        )
    return describe_dlq_misconfiguration(fault).full


def _format_ttl(ttl_ms: int | None) -> str:
    if ttl_ms is None:
        return "a while"
    return formats.format_duration(ttl_ms / 1000) if ttl_ms >= 1000 else f"{ttl_ms} ms"
