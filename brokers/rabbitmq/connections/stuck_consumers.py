"""Detects consumers that hold messages without acknowledging them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class HeldMessages:
    """A consumer's unacked messages and ack rates. Unknown values are None.

    - `limit`: the prefetch count, or 0 if unlimited.
    - `ack_rate`: the current acks per second.
    - `ack_rate_lately`: the average acks per second over the last minute.
    """

    messages: int | None = None
    limit: int | None = None
    ack_rate: float | None = None
    ack_rate_lately: float | None = None


def is_consumer_stuck(consumer: HeldMessages, *, stalled: bool) -> bool:
    """Return whether a consumer is at its prefetch limit and has stopped acknowledging messages.

    `stalled` says whether the whole queue has stalled. If it hasn't, the consumer may just be slow, so two more
    conditions apply: the consumer has sent no acks for a minute, and its prefetch count is above 1.
    """
    if not consumer.messages or consumer.ack_rate != 0:
        return False
    full = not consumer.limit or consumer.messages >= consumer.limit
    if stalled:
        return full
    return full and consumer.ack_rate_lately == 0 and (consumer.limit or 0) > 1
