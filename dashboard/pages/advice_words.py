"""Advice in sentences: the evidence, why it matters, and what to do. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.topology.advice import Advice, AdviceItem
from dashboard import formats
from dashboard.lists.dead_letters.words import of_queue
from dashboard.queries.topology.words import names

# Tone, title and reason.
_WORDS = {
    Advice.LOST: ("warning", "{queue} is losing dead letters", "{fault}"),
    Advice.ENDLESS: (
        "warning",
        "{queue} retries messages indefinitely",
        (
            "Rejected messages wait in {others} and then return to the queue. A message that always fails will loop "
            "forever unless the consumers count the attempts."
        ),
    ),
    Advice.DROPPED: (
        "warning",
        "{name} is silently losing messages",
        (
            "This client publishes without confirms, and RabbitMQ dropped {count} of its messages as unroutable. "
            "Use publisher confirms and the mandatory flag, or set an alternate exchange."
        ),
    ),
    Advice.UNLIMITED_PREFETCH: (
        "warning",
        "{name} has no prefetch limit",
        (
            "One of its channels has {count} unacked messages, which use memory and are unavailable to other "
            "consumers. Set a prefetch count such as 100 in the client (basic.qos)."
        ),
    ),
    Advice.UNBOUNDED: (
        "warning",
        "{queue} can grow without a limit",
        (
            "The queue has {count} messages and no consumers, length limit or TTL. If the disk fills up, RabbitMQ "
            "blocks all publishers. With a length limit and reject-publish, only this queue rejects new messages."
        ),
    ),
    Advice.CONNECTION_CHURN: (
        "warning",
        "Clients are opening a connection per message",
        (
            "In the last 5 minutes, clients opened about {count} connections per second and published about as many "
            "messages. Opening a connection is expensive, so reuse connections."
        ),
    ),
    Advice.EVAPORATES: (
        "notice",
        "Dead letters in {queue} will expire",
        "{fault} The queue has {count} messages. Replay the messages before they expire, or remove the TTL.",
    ),
    Advice.UNREPLICATED: (
        "notice",
        "{queue} is not replicated",
        (
            "This classic queue has {count} messages, which are unavailable while its node is down. Consider "
            "migrating to a quorum queue."
        ),
    ),
    Advice.IDLE_ARGUMENT: ("notice", "{name} does not work as configured", "{says} This argument is set on {queues}."),
    Advice.IDLE_POLICY: (
        "notice",
        "Policy {name} has no effect",
        "The policy matches {queues}. It is overridden by {says}, because only one policy applies to a queue.",
    ),
    Advice.MIRRORED: (
        "notice",
        "Policy {name} uses classic queue mirroring",
        "RabbitMQ 4.0 and later ignore ha-mode and keep one replica. Move to quorum queues, then remove the key.",
    ),
    Advice.TRANSIENT: (
        "notice",
        "Transient non-exclusive queues are deprecated",
        "RabbitMQ 4.3 rejects them by default. This affects {queues}. Declare them as durable or exclusive.",
    ),
    Advice.UNSUPPORTED: (
        "notice",
        "RabbitMQ {name} is out of community support",
        "This RabbitMQ version no longer receives open source fixes. Plan an upgrade.",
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
        "count": formats.count(advised.figure),
        "fault": of_queue(advised.fault, "") if advised.fault else "",
        "queue": queues[0],
        "others": names(queues[1:] or queues),
        "queues": f"{formats.count(len(queues))} queue{'' if len(queues) == 1 else 's'}: {names(queues)}",
    }
    tone, title, reason = _WORDS[advised.advice]
    return Note(tone, title.format_map(values), reason.format_map(values), advised.key, links)
