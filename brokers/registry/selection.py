"""Selects queues by name. Rules, silences, teams, scan rules, charts and lists all use this selection.

A selection knows nothing about brokers, vhosts or permissions. Callers narrow it to what the user may see.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import translate
from functools import lru_cache
from typing import Any, Final

from brokers.core.text.formats import format_display_name
from brokers.core.units.patterns import unescape_glob
from brokers.rabbitmq.libraries.catalog import is_delay_queue
from brokers.registry.details import get_queue_detail
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_temporary_queue

# AMQP names have at most 255 bytes, but a vhost created over HTTP can be longer (see brokers.registry.slots).
NAME_LENGTH = 1020
_SHOWN_PATTERNS: Final = 5


@dataclass(frozen=True, slots=True)
class NameSelection:
    """The names that match one of the globs in `include`, or all names if it is empty, and none in `exclude`.

    `work_queues_only` also skips dead-letter, retry and temporary queues.
    """

    include: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    work_queues_only: bool = False

    @classmethod
    def from_fields(
        cls, pattern: str = "", include: Iterable[str] = (), exclude: Iterable[str] = (), work_queues_only: bool = False
    ) -> NameSelection:
        """Build a selection from a file's or request's fields. `pattern` is always one glob, even with a comma."""
        return cls(_drop_repeats([pattern, *include]), _drop_repeats(exclude), work_queues_only)

    def to_fields(self, pattern_field: str) -> dict[str, Any]:
        """Return the fields for a file or the API. A single pattern is in `pattern_field`, and several in `include`."""
        is_single = len(self.include) == 1
        return {
            pattern_field: self.include[0] if is_single else "",
            "include": [] if is_single else list(self.include),
            "exclude": list(self.exclude),
            "work_queues_only": self.work_queues_only,
        }

    @classmethod
    def from_stored(cls, stored: Mapping[str, Any]) -> NameSelection:
        return cls.from_fields(**stored)

    def to_stored(self) -> dict[str, Any]:
        fields = {"include": [*self.include], "exclude": [*self.exclude], "work_queues_only": self.work_queues_only}
        return {name: value for name, value in fields.items() if value}

    @property
    def is_one_pattern(self) -> bool:
        return len(self.include) <= 1 and not (self.exclude or self.work_queues_only)

    @property
    def is_everything(self) -> bool:
        return not (self.include or self.exclude or self.work_queues_only)

    @property
    def is_queues_only(self) -> bool:
        """Whether a feature that covers any kind of object, such as a silence, must apply this only to queues."""
        return self.work_queues_only or (bool(self.exclude) and not self.include)

    @property
    def only_name(self) -> str:
        """The one name that is selected, or "" if there can be others."""
        name = unescape_glob(self.include[0]) if len(self.include) == 1 else ""
        return name if name and self.matches_name(name) else ""

    def matches_name(self, name: str) -> bool:
        """Check only the patterns. Use `matches` for a queue, because `work_queues_only` depends on its settings."""
        return self.build_name_matcher()(name)

    def matches(self, queue: KnownObject) -> bool:
        return self.matches_name(queue.name) and (not self.work_queues_only or is_work_queue(queue.name, queue.detail))

    def build_name_matcher(self) -> Callable[[str], bool]:
        """Return a faster `matches_name`, for testing many names."""
        return _compile_matcher(self.include, self.exclude)

    def describe(self, plural: str = "queues") -> str:
        """Return a phrase such as `all queues except *.dlq` or `work queues orders.*, billing`."""
        noun = f"work {plural}" if self.work_queues_only else plural
        noun = noun.removesuffix("s") if self.only_name else noun
        selected = f"all {noun}" if set(self.include) <= {"*"} else f"{noun} {_list_patterns(self.include)}"
        return f"{selected} except {_list_patterns(self.exclude)}" if self.exclude else selected

    def summarize(self, plural: str = "queues") -> str:
        """Return the pattern, or "" for everything. If one pattern doesn't say it all, return the description."""
        return "".join(self.include) if self.is_one_pattern else self.describe(plural)


EVERYTHING: Final = NameSelection()


def is_work_queue(name: str, detail: bytes) -> bool:
    """Return False for a dead-letter, retry or temporary queue. `detail` is the queue's stored `QueueDetail`."""
    queue = get_queue_detail(detail)
    is_retry = queue.waits or queue.delays_in_worker or is_delay_queue(name)
    return not (queue.is_confirmed_dead_letter_queue or is_retry or is_temporary_queue(name, queue))


def is_meant_to_wait(detail: bytes) -> bool:
    """Return whether old messages are normal for a queue: dead letters, or Dramatiq's delayed tasks."""
    queue = get_queue_detail(detail)
    return queue.is_confirmed_dead_letter_queue or queue.delays_in_worker


def is_dead_letter_detail(detail: bytes) -> bool:
    return get_queue_detail(detail).is_dead_letter_queue


def _drop_repeats(patterns: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(filter(None, patterns)))


def _list_patterns(patterns: tuple[str, ...]) -> str:
    shown = ", ".join(format_display_name(unescape_glob(one) or one) for one in patterns[:_SHOWN_PATTERNS])
    return f"{shown} and {len(patterns) - _SHOWN_PATTERNS:,} more" if len(patterns) > _SHOWN_PATTERNS else shown


@lru_cache(maxsize=8192)
def _compile_matcher(include: tuple[str, ...], exclude: tuple[str, ...]) -> Callable[[str], bool]:
    is_included = _compile_patterns(include or ("*",))
    if not exclude:
        return is_included
    is_excluded = _compile_patterns(exclude)
    return lambda name: is_included(name) and not is_excluded(name)


def _compile_patterns(patterns: tuple[str, ...]) -> Callable[[str], bool]:
    # A set keeps a long list of names fast.
    names = frozenset(filter(None, map(unescape_glob, patterns)))
    globs = [translate(pattern) for pattern in patterns if not unescape_glob(pattern)]
    if not globs:
        return names.__contains__
    match = re.compile("|".join(globs)).match
    return lambda name: name in names or match(name) is not None
