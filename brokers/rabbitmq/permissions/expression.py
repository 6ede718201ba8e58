"""Matches permission regexes against resource names in the same way as RabbitMQ."""

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

import pcre2

from brokers.rabbitmq.permissions.pcre_translation import BadExpressionError, UndecidableError, translate_to_pcre2
from brokers.rabbitmq.versions import parse_version_or_newest

# The step limit for matching, about 50 ms. Brokers stop after 10,000,000 steps, or 50,000 since 4.2.8 and 4.3.2.
STEPS: Final = 500_000
_FEW_STEPS: Final = 50_000
LONGEST: Final = 1_024
# Common expressions that match every name. Others may do so too, but that can't be checked cheaply.
EVERY_NAME: Final = frozenset({".*", "^.*$", "^.*", ".*$", ".+", "^.+$", "^.+", ".+$", ".", "^", "$"})


@dataclass(frozen=True, slots=True)
class Engine:
    """Describes how a broker evaluates regular expressions.

    `old` is true for Erlang versions before OTP 28, which use PCRE 8. `bounded` is true if the broker limits a regex's
    length and the number of steps that matching may take.
    """

    old: bool = False
    bounded: bool = True


@dataclass(frozen=True, slots=True)
class Match:
    """The result of matching a permission regex against a name.

    - `matches` is None if Warren can't predict the broker's result.
    - `part` is the part of the name that matched.
    - `why` explains why the name didn't match, or why the result is unknown.
    - `invalid` is true if the regex is malformed or too long, in which case the broker denies all access.
    """

    matches: bool | None
    part: str = ""
    why: str = ""
    invalid: bool = False


def get_regex_engine(rabbitmq: str, erlang: str) -> Engine:
    """An unknown version counts as the latest."""
    version = parse_version_or_newest(rabbitmq)
    bounded = version >= (4, 3, 2) or (4, 2, 8) <= version < (4, 3)
    return Engine(old=parse_version_or_newest(erlang) < (28,), bounded=bounded)


def match_expression(expression: str, name: str, engine: Engine) -> Match:
    """Match a permission regex against a name in the same way as the broker.

    The regex can match anywhere in the name, and works on bytes rather than characters. A step limit stops the search
    after about 50 ms.
    """
    if not expression:
        # RabbitMQ treats an empty expression as `^$`, which can match an empty routing key.
        return Match(matches=name in {"", "\n"}, why="The expression is empty.")
    if engine.bounded and len(expression.encode(errors="surrogatepass")) > LONGEST:
        why = f"The broker refuses expressions of more than {LONGEST:,} characters."
        return Match(matches=False, why=why, invalid=True)
    try:
        pattern = _compile_expression(expression, engine)
        match = pattern.search(name.encode(errors="surrogatepass"))
    except BadExpressionError:
        return Match(matches=False, why="The broker can't compile the expression and denies access.", invalid=True)
    except UndecidableError as error:
        return Match(matches=None, why=str(error))
    except pcre2.LibraryError:
        if engine.bounded:
            return Match(matches=False, why="Matching exceeds the broker's step limit, so access is denied.")
        return Match(matches=None, why="Matching may exceed the broker's step limit, so access may be denied.")
    if match is None:
        return Match(matches=False, why="The expression matches no part of the name.")
    return Match(matches=True, part=match[0].decode(errors="replace"))


@lru_cache(maxsize=20_000)
def _compile_expression(expression: str, engine: Engine) -> pcre2.Pattern:
    text = translate_to_pcre2(expression.encode(errors="surrogatepass"), old=engine.old)
    limit = f"(*LIMIT_MATCH={_FEW_STEPS if engine.bounded else STEPS})".encode()
    try:
        return pcre2.compile(limit + text, jit=False)
    except (pcre2.PatternError, pcre2.LibraryError) as error:
        raise BadExpressionError from error
