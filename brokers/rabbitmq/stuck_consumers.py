"""Which of a queue's consumers keeps messages and does not work them off. Pure."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class HeldMessages:
    """What a consumer holds, None for *unknown*.

    `messages` are delivered and not acknowledged; `limit` is its prefetch, 0 for none. `ack_rate` is acknowledgements a
    second over the broker's last samples, `ack_rate_lately` over the last minute.
    """

    messages: int | None = None
    limit: int | None = None
    ack_rate: float | None = None
    ack_rate_lately: float | None = None


def stuck(consumer: HeldMessages, *, stalled: bool) -> bool:
    """Tell whether a consumer holds all that it may and acknowledges nothing.

    `stalled`: its queue is. In any other queue it takes a minute to say so, and a consumer that takes one message at a
    time may simply work long on each.
    """
    if not consumer.messages or consumer.ack_rate != 0:
        return False
    full = not consumer.limit or consumer.messages >= consumer.limit
    if stalled:
        return full
    return full and consumer.ack_rate_lately == 0 and (consumer.limit or 0) > 1
