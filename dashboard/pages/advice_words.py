"""Advice in sentences: the evidence, why it matters, and what to do. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.topology.advice import Advice, AdviceItem
from dashboard import formats
from dashboard.lists.dead_letters.words import of_queue
from dashboard.queries.topology.words import names

# Tone, title and reason.
_WORDS = {
    Advice.LOST: ("warning", "{queue} loses dead letters", "{fault}"),
    Advice.ENDLESS: (
        "warning",
        "The retry of {queue} has no end",
        (
            "Messages that it rejects wait in {others} and come back. Unless its consumers count the tries, one that "
            "always fails goes round for ever."
        ),
    ),
    Advice.DROPPED: (
        "warning",
        "{name} loses messages and can't notice",
        (
            "It publishes without confirms, and RabbitMQ dropped {figure} of its messages because no binding matched. "
            "Publish with confirms and the mandatory flag, or give the exchange an alternate exchange."
        ),
    ),
    Advice.UNLIMITED_PREFETCH: (
        "warning",
        "{name} consumes without a prefetch limit",
        (
            "One of its channels holds {figure} unacknowledged messages. They take memory, and no other consumer can "
            "get them. Set a prefetch such as 100 in the client (basic.qos)."
        ),
    ),
    Advice.UNBOUNDED: (
        "warning",
        "{queue} can grow without a limit",
        (
            "It has {figure} messages, no consumer, no length limit and no time to live. A full disk blocks all "
            "publishers. With a limit and reject-publish, only this queue refuses new messages."
        ),
    ),
    Advice.CONNECTION_CHURN: (
        "warning",
        "Clients open about one connection for each message",
        (
            "The broker accepted about {figure} a second in the last 5 minutes, and about as many messages. "
            "A connection costs far more than a message. Keep connections open."
        ),
    ),
    Advice.EVAPORATES: (
        "notice",
        "Dead letters in {queue} will expire",
        "{fault} It holds {figure} now. Replay them in time, or remove the time to live.",
    ),
    Advice.UNREPLICATED: (
        "notice",
        "{queue} keeps its messages on one node only",
        (
            "This classic queue has {figure} messages. Nobody can get them while its node is down. Declare a quorum "
            "queue and move its clients there."
        ),
    ),
    Advice.IDLE_ARGUMENT: ("notice", "{name} does not do what it says", "{says} It is set on {queues}."),
    Advice.IDLE_POLICY: (
        "notice",
        "The policy {name} has no effect",
        "It matches {queues}. These have {says}, which goes before it. Only one policy applies to a queue.",
    ),
    Advice.MIRRORED: (
        "notice",
        "The policy {name} uses classic queue mirroring",
        "RabbitMQ 4.0 and later ignore ha-mode and keep one replica. Move to quorum queues, then remove the key.",
    ),
    Advice.TRANSIENT: (
        "notice",
        "Transient non-exclusive queues are deprecated",
        "RabbitMQ 4.3 refuses them by default. This vhost has {queues}. Declare them durable or exclusive.",
    ),
    Advice.UNSUPPORTED: (
        "notice",
        "RabbitMQ {name} has no community support",
        "The RabbitMQ team publishes no more open source fixes for this series. Plan an upgrade.",
    ),
}


@dataclass(frozen=True, slots=True)
class Note:
    """One piece of advice on the page. `links` are (text, address)."""

    tone: str
    title: str
    reason: str
    key: str
    links: tuple[tuple[str, str], ...]


def note(advised: AdviceItem, links: tuple[tuple[str, str], ...] = ()) -> Note:
    """Return a piece of advice in words."""
    queues = advised.queues or ("",)
    values = {
        "name": advised.name,
        "says": advised.says,
        "figure": formats.count(advised.figure),
        "fault": of_queue(advised.fault, "") if advised.fault else "",
        "queue": queues[0],
        "others": names(queues[1:] or queues),
        "queues": f"{formats.count(len(queues))} queue{'' if len(queues) == 1 else 's'}: {names(queues)}",
    }
    tone, title, reason = _WORDS[advised.advice]
    return Note(tone, title.format_map(values), reason.format_map(values), advised.key, links)
