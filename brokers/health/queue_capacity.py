"""How many messages or bytes a queue may hold, and what becomes of messages that no longer fit. Pure."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from brokers.rabbitmq.dead_letter_problems import Code
from brokers.rabbitmq.policy import in_effect
from brokers.registry.details import QueueDetail

# Bodies fill a limit in bytes up to the last message. Quorum queues also count headers since 4.3 [measured].
_NEARLY, _WITH_HEADERS = 0.95, 0.5


@dataclass(frozen=True, slots=True)
class Limit:
    """A queue holds so many `messages` at most, or messages of so many `size` bytes. None: no such limit.

    `refuses`: a full queue refuses new messages; otherwise it drops the oldest to make room. `dead_letters`: what it
    does not keep goes to its dead-letter exchange; otherwise it is lost. `headers`: they may count as bytes, too.
    """

    messages: int | None
    refuses: bool
    dead_letters: bool
    size: int | None = None
    headers: bool = False

    def full_by_size(self, size: float) -> bool:
        """Tell whether bodies of so many bytes (NaN: unknown) fill the queue."""
        return self.size is not None and size >= self.size * (_WITH_HEADERS if self.headers else _NEARLY)


def limit_of(detail: QueueDetail) -> Limit | None:
    """Return the limit of a queue, None where it has none."""

    def setting(name: str) -> object:
        return in_effect(name, detail.arguments, detail.effective_policy, detail.type)

    messages, size = _integer(setting("max-length")), _integer(setting("max-length-bytes"))
    if detail.type == "stream" or (messages is None and size is None):
        return None
    overflow = setting("overflow")
    if overflow == "reject-publish-dlx" and detail.type == "quorum":
        # A quorum queue takes it as this.
        overflow = "drop-head"
    # An empty name is that of the default exchange.
    letters = setting("dead-letter-exchange") is not None and overflow != "reject-publish" and not _gone(detail)
    refuses = overflow in {"reject-publish", "reject-publish-dlx"}
    return Limit(messages, refuses, letters, size, headers=detail.type == "quorum")


def _integer(value: object) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _gone(detail: QueueDetail) -> bool:
    """Tell whether its dead-letter exchange is missing, so that its letters are lost."""
    return any(fault.code is Code.NO_EXCHANGE and not fault.kept for fault in detail.letter_faults)


def full(detail: QueueDetail, ready: float, size: float = math.nan, *, loses: bool = False) -> Limit | None:
    """Return the limit that a queue has reached, None where more messages fit in or nothing is known of them.

    `size`: bytes of the messages' bodies. `loses`: it is known to be full, since it loses messages.
    """
    limit = limit_of(detail)
    if limit is None:
        return None
    if limit.messages is not None and (ready >= limit.messages or (loses and not limit.full_by_size(size))):
        return replace(limit, size=None)
    return replace(limit, messages=None) if limit.full_by_size(size) or loses else None
