"""Decides whether too many replayed messages are failing, while others fail too. Times are monotonic seconds."""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from typing import Final

from brokers.core import clock
from brokers.messages.ledger.watch_state import Watch
from brokers.messages.sending.watch.protection import WINDOW, FailureWindow

# A retry may still succeed, and retry queues also hold ordinary delayed messages.
_RETRY_WEIGHT: Final = 1 / 3
# Collecting identifies an arrival within this time if it is keeping up.
_COLLECTED_WITHIN_MS: Final = 3000
# An estimate covers this time or `WINDOW` messages, so that a burst of unrelated failures can't hide later ones.
_ESTIMATE_S: Final = 15
_MIN_BASELINE_S: Final = 10
_MAX_BASELINE_S: Final = 60


class FailureRate:
    """Counts the failures since its creation. An unread arrival counts unless there is evidence that it is unrelated.

    That evidence is the rate of unrelated failures. It comes from the last peek, or else from a baseline: the arrivals
    while the consumers have no replayed messages.
    """

    def __init__(self, watch: Watch) -> None:
        self._watch = watch
        self._window = FailureWindow()
        # The window's last position that didn't depend on an estimate.
        self._checkpoint = FailureWindow()
        self._failures_before = watch.max_failures
        self._unread_before = watch.unread
        self._retrying_before = watch.retrying
        # The unread arrivals that baselines have explained, and the rate of further ones.
        self._explained = 0
        self._unrelated_per_s = 0.0
        self._measured_at = clock.monotonic()
        # When the current baseline began, and the number of unread arrivals then.
        self._baseline: tuple[float, int] | None = None

    def count_failures_and_retries(self) -> int:
        return self._count_dead_letters(self._estimate_unrelated()) + self._count_retries()

    def is_too_high(self, delivered: int) -> bool:
        return self._window.is_exceeded(delivered, self._count_weighted(self._estimate_unrelated()))

    def is_certainly_too_high(self, delivered: int) -> bool:
        """Return whether the rate is too high even if all unread arrivals are unrelated."""
        return self._window.is_exceeded(delivered, self._count_weighted(self._watch.unread))

    @property
    def is_mostly_retries(self) -> bool:
        return self._count_dead_letters(self._estimate_unrelated()) <= _RETRY_WEIGHT * self._count_retries()

    @property
    def is_collecting_late(self) -> bool:
        """Whether some arrivals count as failures only because collecting hasn't reached them yet."""
        unread = sum(queue.unread for queue in self._watch.failure_queues.values() if queue.is_collecting)
        return unread > self._count_pending()

    def advance(self, processed: int) -> None:
        failures = self._count_weighted(self._estimate_unrelated())
        self._window.advance(processed, failures)
        if failures == self._count_weighted(0):
            self._checkpoint = copy(self._window)

    @contextmanager
    def identifying(self, *, by_peek: bool = False) -> Iterator[None]:
        """Adjust to what the `with` block finds out about the unread arrivals."""
        watch = self._watch
        most = watch.max_failures
        unread = watch.unread
        yield
        if watch.unread >= unread:
            return
        unrelated = max(0, most - watch.max_failures)
        earlier = min(unrelated, self._unread_before)
        self._failures_before -= earlier
        self._unread_before = min(self._unread_before - earlier, watch.unread)
        self._explained = min(self._explained, watch.unread)
        if by_peek:
            # Allow for some variation, or every burst of unrelated failures would cause another peek.
            self._unrelated_per_s = 1.5 * (unrelated - earlier) / max(1.0, clock.monotonic() - self._measured_at)
            self._measured_at = clock.monotonic()
            # The estimate may have hidden failures among all messages since the checkpoint.
            self._window = copy(self._checkpoint)
        self._forget_unrelated()

    def measure_baseline(self) -> bool:
        """Call this often while the consumers have no replayed messages. Return whether the baseline is complete."""
        now = clock.monotonic()
        self._baseline = self._baseline or (now, self._watch.unread)
        began, unread = self._baseline
        if now - began < min(max(_MIN_BASELINE_S, (began - self._measured_at) / 4), _MAX_BASELINE_S):
            return False
        arrivals = max(0, self._watch.unread - unread)
        # Allow for one standard deviation.
        self._unrelated_per_s = (arrivals + math.sqrt(arrivals)) / (now - began)
        expected = arrivals + int(self._unrelated_per_s * (began - self._measured_at))
        self._explained = min(self._explained + expected, self._watch.unread - self._unread_before)
        self._measured_at = now
        self._baseline = None
        self._forget_unrelated()
        return True

    def cancel_baseline(self) -> None:
        self._baseline = None

    def _forget_unrelated(self) -> None:
        for window in (self._window, self._checkpoint):
            window.forget_unrelated(self._count_weighted(self._estimate_unrelated()))

    def _estimate_unrelated(self) -> int:
        rate = self._unrelated_per_s
        recent = min(rate * (clock.monotonic() - self._measured_at), max(WINDOW, rate * _ESTIMATE_S))
        return self._explained + int(recent)

    def _count_weighted(self, unrelated: int) -> int:
        return self._count_dead_letters(unrelated + self._count_pending()) + int(_RETRY_WEIGHT * self._count_retries())

    def _count_pending(self) -> int:
        """Count the arrivals that are about to be collected, and will then be identified."""
        since_ms = clock.now_ms() - _COLLECTED_WITHIN_MS
        queues = self._watch.failure_queues.values()
        return sum(queue.unread for queue in queues if queue.is_collecting and queue.awaited_ms > since_ms)

    def _count_dead_letters(self, unrelated: int) -> int:
        watch = self._watch
        return max(0, watch.max_failures - self._failures_before - min(unrelated, watch.unread - self._unread_before))

    def _count_retries(self) -> int:
        return max(0, self._watch.retrying - self._retrying_before)
