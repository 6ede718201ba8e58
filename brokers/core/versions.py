"""Keeps in-process caches current, with one query for all of them.

Each cache declares a `Version`. Within `check_caches_once`, the first use of any cache reads every version, and later
uses need no query. Elsewhere, each use reads its own version. Without the shared check, a queue's page takes 27
queries instead of 11, and a poll 22 instead of 16.

Versions that were read earlier can only confirm a cache. Before a cache is loaded, all of them are read again, so that
new rows are never stored under an old version, or combined with another cache's old rows.

Permissions and masking rules are never cached.
"""

import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from django.db import connection
from django.db.models import Model

from brokers.core import clock
from brokers.core.by_broker import BrokerCache

# A request or task that runs longer than this reads the versions again.
_MAX_AGE_S = 1.0
_all: list[Version] = []


class Version:
    """SQL expressions on one table, whose values change whenever a cache of its rows is outdated.

    Define it at module level. `where` can have one `%s`, for the broker ID.
    """

    def __init__(self, model: type[Model], *expressions: str, where: str = "TRUE") -> None:
        self.table = model._meta.db_table  # noqa: SLF001 - documented, despite its name
        self.is_per_broker = "%s" in where
        value = " || '/' || ".join(expressions)
        self.sql = f"(SELECT {value} FROM {self.table} WHERE {where})"  # noqa: S608 - no user input
        _all.append(self)

    def read(self, broker_id: int = 0) -> Any:
        return _read_versions([self], broker_id)[0]


@dataclass(slots=True)
class CacheCheck:
    """The versions that one request, task or live batch has read. Several threads can share it."""

    _values: dict[tuple[Version, int], Any] = field(default_factory=dict)
    _read_at: float = 0
    _has_written: bool = False

    @contextmanager
    def activate(self) -> Iterator[None]:
        token = _active.set(self)
        try:
            with connection.execute_wrapper(self._notice_writes):
                yield
        finally:
            _active.reset(token)

    def read(self, wanted: Sequence[Version], broker_id: int, expected: list[Any] | None) -> list[Any]:
        def get_key(version: Version) -> tuple[Version, int]:
            return version, broker_id if version.is_per_broker else 0

        if clock.monotonic() - self._read_at > _MAX_AGE_S:
            self._values, self._read_at = {}, clock.monotonic()
        values = self._values
        known = [values[key] for key in map(get_key, wanted) if key in values]
        if len(known) == len(wanted) and expected in (None, known):
            return known
        if self._has_written and connection.in_atomic_block:
            # The transaction may be rolled back.
            self.forget()
            return _fetch_versions(wanted, broker_id)
        every = [one for one in _all if broker_id or not one.is_per_broker or one in wanted]
        fetched = dict(zip(map(get_key, every), _fetch_versions(every, broker_id), strict=True))
        self._values = self._values | fetched
        return [fetched[get_key(version)] for version in wanted]

    def forget(self) -> None:
        self._values = {}

    def _notice_writes(self, execute: Callable[..., Any], sql: str, *arguments: Any) -> Any:
        if not sql.startswith("SELECT"):
            self._has_written = True
            self._values = {key: value for key, value in self._values.copy().items() if key[0].table not in sql}
        return execute(sql, *arguments)


_active: ContextVar[CacheCheck | None] = ContextVar("cache check", default=None)


@contextmanager
def check_caches_once() -> Iterator[None]:
    """Read all versions together. The block sees its own writes at once, and those of others within a second."""
    with CacheCheck().activate():
        yield


def recheck_caches() -> None:
    """Read the versions again at their next use."""
    if check := _active.get():
        check.forget()


def cache_until_changed[**P, T](*versions: Version) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Cache a function whose only argument, if any, is a broker ID. Threads share the result, so don't modify it."""

    def decorate(load: Callable[P, T]) -> Callable[P, T]:
        cache: BrokerCache[tuple[list[Any], T]] = BrokerCache()

        @functools.wraps(load)
        def get(*args: P.args, **kwargs: P.kwargs) -> T:
            broker_id: Any = args[0] if args else 0
            cached = cache.get(broker_id)
            current = _read_versions(versions, broker_id, expected=cached[0] if cached else [])
            if cached is None or cached[0] != current:
                cached = cache[broker_id] = current, load(*args, **kwargs)
            return cached[1]

        return get

    return decorate


def _read_versions(versions: Sequence[Version], broker_id: int, expected: list[Any] | None = None) -> list[Any]:
    check = _active.get()
    return check.read(versions, broker_id, expected) if check else _fetch_versions(versions, broker_id)


def _fetch_versions(versions: Sequence[Version], broker_id: int) -> list[Any]:
    with connection.cursor() as cursor:
        parameters = [broker_id for version in versions if version.is_per_broker]
        cursor.execute(f"SELECT {', '.join(version.sql for version in versions)}", parameters)
        return list(cursor.fetchone())
