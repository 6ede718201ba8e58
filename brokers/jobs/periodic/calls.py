"""Tracks the tasks and parts that this process is running, and decides whether another can start.

Python can't stop a thread. A hung call therefore keeps its thread, and later runs work around that call. Celery's
prefork pool could kill it, but needs a process for each concurrent task, and polls would lose their caches.
"""

import math
import string
import threading
from dataclasses import dataclass

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.core.leases import Lease
from brokers.jobs.periodic.status import Key

# A part that hangs on this many brokers or rules would probably hang on the others too, and use up all threads.
_MAX_HUNG = 3


@dataclass(slots=True, eq=False)
class Call:
    """One running task or part. Times are seconds on the monotonic clock."""

    key: Key
    limit_s: float
    started_at: float = 0.0
    # The time spent in nested calls, which have their own limits.
    nested_s: float = 0.0
    lease: Lease | None = None
    error: str = ""
    is_skipped: bool = False
    # A nested call hung, and another thread has started this call's work again.
    is_superseded: bool = False

    @property
    def overdue_s(self) -> float:
        return clock.monotonic() - self.started_at - self.nested_s - self.limit_s

    @property
    def timeout_error(self) -> str:
        return f"Did not finish within {self.limit_s:g} s."


_lock = threading.Lock()
# The nested calls of each thread, outermost first.
_stacks: dict[int, tuple[Call, ...]] = {}
_finished_at: BrokerCache[dict[str, float]] = BrokerCache(lambda _: {})


def get_stack() -> tuple[Call, ...]:
    return _stacks.get(threading.get_ident(), ())


def list_stacks() -> dict[int, tuple[Call, ...]]:
    """Return the nested calls by thread ID."""
    return _stacks.copy()


def is_hung(stack: tuple[Call, ...]) -> bool:
    return stack[-1].overdue_s > 0


def find_blocking_call(key: Key) -> Call | None:
    """Return the hung call that is a reason not to start `key`."""
    stuck = [stack[-1] for stack in list_stacks().values() if is_hung(stack)]
    # Numbered parts, such as "Alert rule 12", share their code.
    alike = {call.key: call for call in stuck if _drop_number(call.key) == _drop_number(key)}
    if key.broker_id and len(alike) >= _MAX_HUNG:
        return next(iter(alike.values()))
    hung = {call.key: call for call in stuck if call.key.name == key.name}
    if key in hung or len(hung) < _MAX_HUNG or not key.broker_id:
        return hung.get(key)
    first = min(hung.values(), key=lambda call: call.started_at)
    has_finished_since = _finished_at[key.broker_id].get(key.name, -math.inf) > first.started_at
    return None if has_finished_since else first


def _drop_number(key: Key) -> Key:
    return Key(key.name.rstrip(string.digits), key.broker_id)


def start_call(call: Call, threads: int | None) -> bool:
    """Add a call to this thread's stack. Return False if `threads` calls with its key are making progress."""
    with _lock:
        if threads is not None:
            same = {other: is_hung(stack) for stack in _stacks.values() for other in stack if other.key == call.key}
            if list(same.values()).count(False) >= threads:
                return False
            for other, hung in same.items():
                other.is_superseded |= hung
        call.started_at = clock.monotonic()
        _stacks[threading.get_ident()] = (*get_stack(), call)
    return True


def finish_call(call: Call) -> None:
    now = clock.monotonic()
    _finished_at[call.key.broker_id][call.key.name] = now
    with _lock:
        if outer := get_stack()[:-1]:
            outer[-1].nested_s += now - call.started_at
            _stacks[threading.get_ident()] = outer
        else:
            del _stacks[threading.get_ident()]
