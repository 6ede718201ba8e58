"""Decides when a tap unbinds for a while, because the broker is making copies that its viewer can't read."""

from typing import Final

from brokers.core import clock
from brokers.messages.tap.buffer import TokenBucket

_MISSED_PER_SECOND: Final = 300
_MISSED_IN_A_BURST: Final = 3000
_GAP_S: Final = 5.0


class Sampler:
    def __init__(self) -> None:
        self.unbound_s = 0.0
        self._allowance = TokenBucket(_MISSED_PER_SECOND, _MISSED_IN_A_BURST)
        self._missed = 0
        self._is_unbound = False
        self._resume_at = 0.0
        self._updated_at = clock.monotonic()

    def should_unbind(self, missed: int) -> bool:
        """`missed` is the tap's total so far."""
        now = clock.monotonic()
        if self._is_unbound:
            self.unbound_s += now - self._updated_at
            self._is_unbound = now < self._resume_at
        elif self._allowance.spend(missed - self._missed) < 0:
            self._is_unbound = True
            self._resume_at = now + _GAP_S
            # The traffic is known to be heavy, so the next sample is short.
            self._allowance = TokenBucket(_MISSED_PER_SECOND, _MISSED_PER_SECOND)
        self._missed = missed
        self._updated_at = now
        return self._is_unbound
