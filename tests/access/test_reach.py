"""The shortcuts that speed up matching never change its result."""

import itertools
import random

from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.reach import list_anchored_prefixes, list_candidate_names


def test_prefix_filter_never_skips_a_matching_name() -> None:
    chance, filtered = random.Random(1), 0
    parts = [
        *"aaabbb^^||()?*+.$",
        r"\.",
        r"\|",
        "(?:",
        "(a|b)",
        "(^a|b.)",
        "[|(]",
        "[]a]",
        "{0}",
        "(?i)",
        r"\x61",
        r"\E",
    ]
    names = sorted("".join(name) for size in (1, 2, 3) for name in itertools.product("abA.", repeat=size))
    for _ in range(600):
        expression = "^" + "".join(chance.choices(parts, k=chance.randint(1, 6)))
        skipped = set(names).difference(list_candidate_names(expression, names))
        if skipped and not match_expression(expression, "x", Engine()).invalid:
            filtered += 1
            assert not [name for name in skipped if match_expression(expression, name, Engine()).matches], expression
    assert filtered > 50


def test_suggested_patterns_are_filtered_by_prefix() -> None:
    assert list_anchored_prefixes(r"^(invoices([._:/-].*)?|sales|amq\.default)$") == {
        "invoices",
        "sales",
        "amq.default",
    }
