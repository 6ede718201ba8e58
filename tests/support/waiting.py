"""Waits for another process, such as a broker. To skip time in Warren's own code, use the `clock` fixture."""

import os
import time
from collections.abc import Callable

# A long timeout delays only a failing test, so the default already allows for a slow or busy machine.
_TIMEOUT_SCALE = float(os.environ.get("WARREN_TEST_TIMEOUT_SCALE") or 3)


def scale_timeout(seconds: float) -> float:
    """Return how long to wait for something that takes at most `seconds` on a quiet machine."""
    return seconds * _TIMEOUT_SCALE


def wait_until[T](ask: Callable[[], T], seconds: float, what: str, log: Callable[[], str] = str) -> T:
    """Call `ask` until it returns a truthy value, and return that value.

    After the scaled timeout, raises AssertionError with `what` and the log.
    """
    started, timeout = time.monotonic(), scale_timeout(seconds)
    while not (answer := ask()):
        waited = time.monotonic() - started
        assert waited < timeout, f"Not within {timeout:g} s: {what}\n{log()}"
        # Asking often during a long wait would take CPU time from the process that the test is waiting for.
        time.sleep(min(0.5, max(0.02, waited / 20)))
    return answer
