"""Classifies a permission expression as matching all, some or no names."""

from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from typing import Final

from brokers.access.plans.effects import BUILT_IN
from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE

PERMISSIONS: Final = ("configure", "write", "read")


class MatchLevel(StrEnum):
    ALL = "all"
    SOME = "some"
    NONE = "none"
    UNKNOWN = "ext"


def list_matching_built_in_exchanges(expression: str, engine: Engine) -> list[str]:
    """Return the built-in exchanges that an expression matches, excluding the default exchange."""
    return [
        name for name in BUILT_IN if name != DEFAULT_EXCHANGE and match_expression(expression, name, engine).matches
    ]


WORDS: Final[Mapping[MatchLevel, str]] = {
    MatchLevel.ALL: "everything",
    MatchLevel.SOME: "by pattern",
    MatchLevel.NONE: "nothing",
    MatchLevel.UNKNOWN: "undecidable",
}
_NOTHING: Final = frozenset({"", "^$", "$^", "^\\z", "\\A\\z"})


@lru_cache(maxsize=50_000)
def classify_permission_regex(expression: str, engine: Engine) -> MatchLevel:
    if expression in _NOTHING:
        return MatchLevel.NONE
    if expression in EVERY_NAME:
        return MatchLevel.ALL
    match = match_expression(expression, "q", engine)
    if match.matches is None:
        return MatchLevel.UNKNOWN
    return MatchLevel.NONE if match.invalid else MatchLevel.SOME
