"""Matching an expression against many names at once gives the same results as the reference engine."""

import random

import pytest

from brokers.access.analysis import expression_matches
from brokers.access.analysis.expression_matches import NameMatcher
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.joined_names import is_simple_regex
from brokers.rabbitmq.permissions.reach import NameSet

PARTS = (
    *("orders", "eu", "a", "b", r"\.", ".", ".*", "[a-z]", "[a-c]+", "x?", "-", "(", ")", "(a|b)", "|", "^", "$"),
    *("*", "?", "{2}", r"\w", "[^a]", "$|^", " ", "(a+)+", "/", "+", "(?i)", "É", "\\", "]", "[", "\n", "#", "''"),
    "[.]",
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


@pytest.mark.slow
@pytest.mark.parametrize("engine", [Engine(old=True, bounded=False), Engine(old=False, bounded=True)])
def test_bulk_matching_agrees_with_the_reference_engine(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expression_matches, "_PATIENCE_S", 60.0)
    monkeypatch.setattr(expression_matches, "_SHORT_PATIENCE_S", 60.0)
    chance = random.Random(17)
    names = NameMatcher(NAMES)
    simple = 0
    for _ in range(4000):
        expression = "".join(chance.choices(PARTS, k=chance.randint(1, 5)))
        simple += is_simple_regex(expression)
        expected = {name for name in NAMES if match_expression(expression, name, engine).matches}
        assert set(names.find_matches(expression, engine)) == expected, expression
        assert NameSet(NAMES, engine).find_reach(expression).matched == expected, expression
    assert simple > 1000


def test_many_alternatives_are_matched_under_the_step_limit() -> None:
    assert NameSet(["a" * 60], Engine()).find_reach("(.|..)" * 40 + "[b]").matched == frozenset()


def test_slow_expression_times_out() -> None:
    names = NameMatcher(f"{'a' * 40}{number}" for number in range(5_000))
    assert not names.find_matches("^(a+)+$", Engine(old=True, bounded=False))
    assert "^(a+)+$" in names.given_up


def test_undecidable_name_makes_the_count_a_lower_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expression_matches, "_SHORT_PATIENCE_S", 60.0)
    names, engine = NameMatcher(["a", "a" * 60 + "b"]), Engine(old=True, bounded=False)
    assert [names.count_matches(text, engine) for text in ("^(a+)+$", "^a{1}$")] == [1, 1]
    assert (names.given_up, names.timed_out) == ({"^(a+)+$"}, set())
