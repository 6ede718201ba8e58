"""Holds a tap's messages until its viewer reads them, so that a slow viewer never slows the broker."""

import threading
from collections import deque
from typing import Final, NamedTuple

from brokers.core import clock
from brokers.rabbitmq.amqp.channel import Delivery

MAX_MESSAGES: Final = 10_000
MAX_BYTES: Final = 16 << 20


class TappedMessage(NamedTuple):
    """`number` counts all messages since the tap started, so a gap shows where some were missed.

    `queues` are those that the message was routed to. It is empty for a stream.
    """

    number: int
    received_ms: int
    delivery: Delivery
    queues: tuple[str, ...]


class TapBuffer:
    """A thread-safe queue that drops its oldest messages when it is full, and counts them."""

    def __init__(self) -> None:
        self.received = 0
        self.missed = 0
        self._messages: deque[TappedMessage] = deque()
        self._size = 0
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self._messages)

    def add(self, delivery: Delivery, queues: tuple[str, ...] = ()) -> None:
        with self._lock:
            self.received += 1
            self._size += delivery.size
            self._messages.append(TappedMessage(self.received, clock.now_ms(), delivery, queues))
        if len(self._messages) > MAX_MESSAGES or self._size > MAX_BYTES:
            self.keep_newest(MAX_MESSAGES)

    def keep_newest(self, count: int) -> None:
        with self._lock:
            while len(self._messages) > count or (self._size > MAX_BYTES and len(self._messages) > 1):
                self._size -= self._messages.popleft().delivery.size
                self.missed += 1

    def pop(self) -> TappedMessage | None:
        with self._lock:
            if not self._messages:
                return None
            message = self._messages.popleft()
            self._size -= message.delivery.size
            return message


class TokenBucket:
    """Allows `rate` per second on average, and `burst` at once."""

    def __init__(self, rate: float, burst: float) -> None:
        self._rate = rate
        self._burst = burst
        self._tokens = burst
        self._updated = clock.monotonic()

    def spend(self, amount: float = 0) -> float:
        """Return what is left, which is negative if too much was spent."""
        now = clock.monotonic()
        self._tokens = min(self._burst, self._tokens + (now - self._updated) * self._rate) - amount
        self._updated = now
        return self._tokens
