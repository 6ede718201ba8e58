"""Determines a queue's length limit and overflow behavior."""

from dataclasses import dataclass, replace

from brokers.rabbitmq.dead_letters.problems import Code
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import QueueDetail

# The fraction of a byte limit at which message bodies fill a queue. It is lower for quorum queues, which also count
# headers since 4.3 (measured).
_NEARLY, _WITH_HEADERS = 0.95, 0.5


@dataclass(frozen=True, slots=True)
class LengthLimit:
    """A queue's maximum number of `messages` and `size` in bytes, each None for no limit, and its overflow behavior."""

    messages: int | None
    # A full queue rejects new messages instead of dropping the oldest.
    refuses: bool
    # Overflowing messages are dead-lettered.
    dead_letters: bool
    size: int | None = None
    # Message headers may count toward `size`.
    headers: bool = False

    def is_byte_limit_reached(self, size: float) -> bool:
        """Return whether message bodies totaling `size` bytes reach the byte limit, or False for NaN."""
        return self.size is not None and size >= self.size * (_WITH_HEADERS if self.headers else _NEARLY)


def get_length_limit(detail: QueueDetail) -> LengthLimit | None:
    """Return a queue's length limit, or None if it has none."""

    def get_setting(name: str) -> object:
        return get_effective_value(name, detail.arguments, detail.effective_policy, detail.type)

    messages, size = _to_int_or_none(get_setting("max-length")), _to_int_or_none(get_setting("max-length-bytes"))
    if detail.type == "stream" or (messages is None and size is None):
        return None
    overflow = get_setting("overflow")
    if overflow == "reject-publish-dlx" and detail.type == "quorum":
        # Quorum queues treat this setting as drop-head.
        overflow = "drop-head"
    # An empty name means the default exchange.
    dead_letters = (
        get_setting("dead-letter-exchange") is not None
        and overflow != "reject-publish"
        and not _is_dead_letter_exchange_missing(detail)
    )
    refuses = overflow in {"reject-publish", "reject-publish-dlx"}
    return LengthLimit(messages, refuses, dead_letters, size, headers=detail.type == "quorum")


def _to_int_or_none(value: object) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _is_dead_letter_exchange_missing(detail: QueueDetail) -> bool:
    """Return whether dead-lettered messages are lost because the queue's dead-letter exchange doesn't exist."""
    return any(fault.code is Code.NO_EXCHANGE and not fault.kept for fault in detail.dead_letter_faults)


def find_reached_length_limit(detail: QueueDetail, ready: float, size: float) -> LengthLimit | None:
    """Return the length limit that a queue is known to have reached. `size` is that of its message bodies, in bytes."""
    limit = get_length_limit(detail)
    if limit is None:
        return None
    if limit.messages is not None and ready >= limit.messages:
        return replace(limit, size=None)
    return replace(limit, messages=None) if limit.is_byte_limit_reached(size) else None
