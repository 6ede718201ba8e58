"""A clock that tests can advance. It replaces the source of `brokers.core.clock`, in the test's own process only."""

import time

import pytest
from django.utils import timezone
from django.utils.module_loading import import_string

import brokers.core.clock

# Module-level times on the monotonic clock. They are restored with the clock, or they would stay in the future.
_TIMERS = (
    "brokers.polling.disk._seen",
    "dashboard.core.config.heap._next_trim",
)


class Clock:
    """Follows the real time until it is frozen."""

    def __init__(self) -> None:
        self._skipped_ns = 0
        self._frozen_ns: int | None = None
        self._skips_sleeps = False

    @property
    def now_ms(self) -> int:
        return self.time_ns() // 1_000_000

    @now_ms.setter
    def now_ms(self, at_ms: int) -> None:
        self.freeze(at_ms)

    def advance(self, seconds: float) -> None:
        """Move both the wall clock and the monotonic clock forward."""
        self._skipped_ns += round(seconds * 1e9)

    def freeze(self, at_ms: int | None = None) -> None:
        """Stop the wall clock, now or at a Unix time. The monotonic clock keeps running, so timeouts still expire."""
        self._frozen_ns = (self.now_ms if at_ms is None else at_ms) * 1_000_000 - self._skipped_ns

    def skip_sleeps(self) -> None:
        """Make Warren's sleeps advance the clock and return immediately."""
        self._skips_sleeps = True

    def time_ns(self) -> int:
        return (time.time_ns() if self._frozen_ns is None else self._frozen_ns) + self._skipped_ns

    def monotonic(self) -> float:
        return time.monotonic() + self._skipped_ns / 1e9

    def sleep(self, seconds: float) -> None:
        if self._skips_sleeps:
            self.advance(seconds)
        else:
            time.sleep(seconds)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """The clock that Warren and Django read during this test."""
    return install_clock(Clock(), monkeypatch)


def install_clock(test_clock: Clock, monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr(brokers.core.clock, "source", test_clock)
    monkeypatch.setattr(timezone, "now", brokers.core.clock.now)
    for name in _TIMERS:
        monkeypatch.setattr(name, import_string(name))
    monkeypatch.setattr("brokers.jobs.periodic.runner._paused_until", {})
    return test_clock
