"""Keeps a process's memory small, and its garbage collections short."""

import ctypes
import gc
from importlib import import_module

from brokers.core import clock
from brokers.core.object_cache import clear_object_caches_if_due

# Trimming takes a few milliseconds, and the next poll has to fault the pages in again.
_INTERVAL_S = 5.0
# Other C libraries, such as musl, don't have this function.
_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
_next_trim = 0.0


def release_unused_memory(**_: object) -> None:
    """Return the heap's free pages to the operating system, at most once every few seconds.

    On its own, glibc does this only at the top of its heap. After four polls of 5,000 queues, a trim returned 11 MB.
    Keyword arguments are ignored, so that this function can be used as a signal receiver.
    """
    global _next_trim  # noqa: PLW0603 - the heap belongs to the process
    clear_object_caches_if_due()
    if _malloc_trim is not None and clock.monotonic() >= _next_trim:
        _next_trim = clock.monotonic() + _INTERVAL_S
        _malloc_trim(0)


def import_permanently(module: str) -> None:
    """Import a module, and exclude everything loaded so far from garbage collection.

    Imports leave almost no garbage. A collection also writes to every object, so forked children would share no memory.
    """
    gc.disable()
    import_module(module)
    gc.freeze()
    gc.enable()
