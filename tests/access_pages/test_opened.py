"""Expressions held against many names at once open what the broker's own engine opens."""

from __future__ import annotations

import random

import pytest

from brokers.rabbitmq.permissions.expression import Engine, find
from dashboard.queries.access import expression_matches
from dashboard.queries.access.expression_matches import Names, is_simple

PARTS = (
    *("orders", "eu", "a", "b", r"\.", ".", ".*", "[a-z]", "[a-c]+", "x?", "-", "(", ")", "(a|b)", "|", "^", "$"),
    *("*", "?", "{2}", r"\w", "[^a]", "$|^", " ", "(a+)+", "/", "+", "(?i)", "É", "\\", "]", "[", "\n", "#", "''"),
)
NAMES = (
    "orders",
    "old-orders.eu",
    "a",
    "ab",
    "aab.b",
    "x" * 150,
    "É",
    "a\nb",
    "a\n",
    "eu/a b",
    "ORDERS",
    "a$",
    "-",
)


@pytest.mark.parametrize("engine", [Engine(old=True, bounded=False), Engine(old=False, bounded=True)])
def test_it_opens_what_the_engine_opens(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expression_matches, "_PATIENCE_S", 60.0)
    monkeypatch.setattr(expression_matches, "_SHORT_PATIENCE_S", 60.0)
    chance = random.Random(17)
    names = Names(NAMES)
    simple = 0
    for _ in range(4000):
        expression = "".join(chance.choices(PARTS, k=chance.randint(1, 5)))
        simple += is_simple(expression)
        expected = {name for name in NAMES if find(expression, name, engine).matches}
        assert set(names.matching(expression, engine)) == expected, expression
    assert simple > 1000


def test_an_expression_that_takes_very_long_is_given_up() -> None:
    names = Names(f"{'a' * 40}{number}" for number in range(5_000))
    assert not names.matching("^(a+)+$", Engine(old=True, bounded=False))
    assert "^(a+)+$" in names.given_up
