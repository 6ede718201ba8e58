"""Runs one part of a task so that an exception or a hang costs only that part."""

import logging
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from django.db import InterfaceError, OperationalError

from brokers.jobs.periodic import calls, status
from brokers.jobs.periodic.calls import Call
from brokers.jobs.periodic.status import Key
from brokers.rabbitmq.errors import BrokerError

logger = logging.getLogger(__name__)


# On a busy machine, a late result is better than none. After this long, the run's other data is too old to act on.
_STALE_S = 60
_DATABASE_DOWN = (OperationalError, InterfaceError)
_results: ContextVar[dict[Key, str] | None] = ContextVar("results", default=None)


class _Superseded(BaseException):
    """Ends a run that resumed after a hang. It isn't an Exception, so that the task's own handlers let it pass."""


def run_part[T, D](
    name: str,
    broker_id: int,
    function: Callable[[], T],
    *,
    default: D,
    limit_s: float = 20,
    threads: int | None = None,
    lease: bool = False,
) -> T | D:
    """Return the result of `function`, or `default` if it fails or is skipped.

    `name` is shown to users, and `broker_id` is 0 if the work concerns no single broker. For `limit_s`, `threads` and
    `lease`, see `PeriodicTask`.

    While a part hangs, the task around it starts again on another thread and skips that part. Don't hold a lock or a
    transaction around a part.
    """
    call = Call(Key(name, broker_id), limit_s)
    if hung := calls.find_blocking_call(call.key):
        _add_result(call.key, hung.timeout_error)
        return default
    if not calls.start_call(call, threads):
        return default
    try:
        result = _run_call(call, function, default, lease=lease)
    finally:
        calls.finish_call(call)
    if call.overdue_s > _STALE_S and any(outer.is_superseded for outer in calls.get_stack()):
        _add_result(call.key, call.timeout_error)
        raise _Superseded
    return result


class PartRun:
    """Runs parts for one broker, and collects the names of those that `failed`."""

    def __init__(self, broker_id: int, failed: Iterable[str] = ()) -> None:
        self._broker_id = broker_id
        self.failed = frozenset(failed)

    def call[D, T](self, name: str, function: Callable[[], T], *, default: D) -> T | D:
        """Return the result of `function`, or `default` if it raises or is hanging."""
        results: list[T] = run_part(str(name), self._broker_id, lambda: [function()], default=[])
        if results:
            return results[0]
        self.failed |= {str(name)}
        return default

    def collect[T](self, name: str, function: Callable[[], Iterable[T]]) -> list[T]:
        """Return the results of `function` as a list, which is empty if it raises or is hanging."""
        return self.call(name, lambda: list(function()), default=[])


@contextmanager
def isolate_row(name: str) -> Iterator[None]:
    """Let a loop continue after one of its rows has raised. The running part then counts as failed."""
    try:
        yield
    except _DATABASE_DOWN:
        raise
    except Exception as error:
        logger.exception("%s was skipped", name)
        record_failure(f"{name} was skipped: {describe_error(error)}")


def record_failure(error: Exception | str) -> None:
    """Mark the running part as failed, for code that handles and logs an error itself."""
    if stack := calls.get_stack():
        stack[-1].error = error if isinstance(error, str) else describe_error(error)


def has_part_failed(name: str, broker_id: int) -> bool:
    """Return whether a part's last run failed. That run may be in this task, whose results aren't stored yet."""
    error = (_results.get() or {}).get(Key(name, broker_id))
    return status.has_failed(name, broker_id) if error is None else bool(error)


def record_skip() -> None:
    """Mark the running part as having attempted nothing, so that it doesn't count as a success."""
    if stack := calls.get_stack():
        stack[-1].is_skipped = True


@contextmanager
def store_part_results(task: str = "") -> Iterator[None]:
    """Store the results of the parts in this block when it ends. Elsewhere, such as on pages, they are only logged."""
    results: dict[Key, str] = {}
    token = _results.set(results)
    try:
        yield
    finally:
        _results.reset(token)
        status.store_results(results, task)


def describe_error(error: Exception) -> str:
    """Describe an exception for users. Unknown exceptions can quote secrets, so their text is only in the log."""
    if isinstance(error, BrokerError):
        return error.detail
    if isinstance(error, _DATABASE_DOWN):
        return "Database error: " + str(error).partition("\n")[0]
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}."
    frames = traceback.extract_tb(error.__traceback__, limit=-1)
    place = f" in {Path(frames[0].filename).name}, line {frames[0].lineno}" if frames else ""
    return f"{type(error).__name__}{place}."


def _run_call[T, D](call: Call, function: Callable[[], T], default: D, *, lease: bool) -> T | D:
    result: T | D = default
    try:
        if lease:
            call.lease = status.acquire_task_lease(call.key)
            if call.lease is None:
                return default
        try:
            result = function()
        finally:
            if call.lease:
                call.lease.release()
    except _Superseded:
        if any(outer.is_superseded for outer in calls.get_stack()[:-1]):
            raise
        return default
    except Exception as error:  # noqa: BLE001 - logged and stored
        _log_failure(call.key, error)
        record_failure(error)
    if call.error or not call.is_skipped:
        _add_result(call.key, call.error)
    return result


def _log_failure(key: Key, error: Exception) -> None:
    # The log suppresses repeats of a template, so the template includes the name.
    message = f"{key.name} failed on broker {key.broker_id}" if key.broker_id else f"{key.name} failed"
    if isinstance(error, _DATABASE_DOWN):
        logger.warning("%s: %s. Retrying automatically.", message, error)
    else:
        logger.error(message, exc_info=error)


def _add_result(key: Key, error: str) -> None:
    results = _results.get()
    # A part that runs several times in one task has failed if any of those calls failed.
    if results is not None and not results.get(key):
        results[key] = error
