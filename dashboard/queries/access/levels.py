"""How much an expression opens: every name, some, or none."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from typing import Final

from brokers.access.plans.effects import BUILT_IN
from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, find
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE

PERMISSIONS: Final = ("configure", "write", "read")


class Level(StrEnum):
    """What an expression opens."""

    ALL = "all"
    SOME = "some"
    NONE = "none"
    UNKNOWN = "ext"


def built_in_opened(expression: str, engine: Engine) -> list[str]:
    """Return which of the exchanges that every vhost has an expression opens, without the default one."""
    return [name for name in BUILT_IN if name != DEFAULT_EXCHANGE and find(expression, name, engine).matches]


WORDS: Final[Mapping[Level, str]] = {
    Level.ALL: "everything",
    Level.SOME: "by pattern",
    Level.NONE: "nothing",
    Level.UNKNOWN: "undecidable",
}
_NOTHING: Final = frozenset({"", "^$", "$^", "^\\z", "\\A\\z"})


@lru_cache(maxsize=50_000)
def level(expression: str, engine: Engine) -> Level:
    """Return how much an expression opens on a broker with this engine."""
    if expression in _NOTHING:
        return Level.NONE
    if expression in EVERY_NAME:
        return Level.ALL
    match = find(expression, "q", engine)
    if match.matches is None:
        return Level.UNKNOWN
    return Level.NONE if match.invalid else Level.SOME
