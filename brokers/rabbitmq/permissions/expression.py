"""One permission expression: does the broker's Erlang find it in this name?"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

import pcre2

from brokers.rabbitmq.permissions.pcre_translation import BadExpressionError, UndecidableError, rewritten

# Steps after which matching is given up: some 50 ms. Brokers give up at 50,000 (from 4.2.8 and 4.3.2 on) or 10,000,000.
STEPS: Final = 500_000
_FEW_STEPS: Final = 50_000
LONGEST: Final = 1_024
# Expressions that open every name. Others may do so too, but no small test could tell.
EVERY_NAME: Final = frozenset({".*", "^.*$", "^.*", ".*$", ".+", "^.+$", "^.+", ".+$", ".", "^", "$"})
_VERSION: Final = re.compile(r"(\d{1,9})(?:\.(\d{1,9}))?(?:\.(\d{1,9}))?")


@dataclass(frozen=True, slots=True)
class Engine:
    """How a broker matches expressions. `old`: Erlang before OTP 28; `bounded`: long expressions are refused."""

    old: bool = False
    bounded: bool = True


@dataclass(frozen=True, slots=True)
class Match:
    """Whether an expression is in a name (None: undecidable), which part of the name it matched, or why none.

    `invalid`: the broker denies every name, since the expression is an error or too long.
    """

    matches: bool | None
    part: str = ""
    why: str = ""
    invalid: bool = False


def engine_of(rabbitmq: str, erlang: str) -> Engine:
    """Return how a broker of these versions matches; of unknown ones, the newest way."""
    version = version_of(rabbitmq)
    bounded = version >= (4, 3, 2) or (4, 2, 8) <= version < (4, 3)
    return Engine(old=version_of(erlang) < (28,), bounded=bounded)


def version_of(text: str) -> tuple[int, ...]:
    """Return (4, 3, 6) of "4.3.6" and the like; of what is no version, one that is newer than all."""
    match = _VERSION.match(text)
    return tuple(int(part) for part in match.groups() if part is not None) if match else (99,)


def find(expression: str, name: str, engine: Engine) -> Match:
    """Look for an expression in a name, as a broker does: anywhere in it, byte by byte. It takes 50 ms at most."""
    if not expression:
        # RabbitMQ takes it for `^$`, which a routing key may match.
        return Match(matches=name in {"", "\n"}, why="The expression is empty.")
    if engine.bounded and len(expression.encode(errors="surrogatepass")) > LONGEST:
        why = f"The broker refuses expressions of more than {LONGEST:,} characters."
        return Match(matches=False, why=why, invalid=True)
    try:
        pattern = _compiled(expression, engine)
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
def _compiled(expression: str, engine: Engine) -> pcre2.Pattern:
    text = rewritten(expression.encode(errors="surrogatepass"), old=engine.old)
    limit = f"(*LIMIT_MATCH={_FEW_STEPS if engine.bounded else STEPS})".encode()
    try:
        return pcre2.compile(limit + text, jit=False)
    except (pcre2.PatternError, pcre2.LibraryError) as error:
        raise BadExpressionError from error
