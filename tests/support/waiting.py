"""Waits for another process, such as a broker. To skip time in Warren's own code, use the `clock` fixture."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def wait_until(ask: Callable[[], T], seconds: float, what: str, log: Callable[[], str] = str) -> T:
    """Call `ask` until it returns a truthy value, and return that value.

    On timeout, raises AssertionError with `what` and the log.
    """
    end = time.monotonic() + seconds
    while not (answer := ask()):
        assert time.monotonic() < end, f"Not within {seconds:g} s: {what}\n{log()}"
        time.sleep(0.05)
    return answer
