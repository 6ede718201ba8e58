"""Permission regex matching in old and new Erlang versions.

Every case except the empty expression was checked with `re:run` on a real broker.
"""

from brokers.rabbitmq.permissions.expression import Engine, match_expression
from tests.support.cases import all_cases

OLD, NEW = Engine(old=True, bounded=False), Engine(old=False, bounded=True)


@all_cases(
    ("expression", "name", "old", "new"),
    [
        ("foo", "xfoobar", True, True),
        ("", "orders", False, False),
        (r"\w", "Ж", True, False),
        (r"(?i)\xc9", "\xe9", False, False),
        ("^a{,2}$", "a{,2}", True, False),
        (r"[\d-z]", "-", True, False),
        (r"[a-\d]", "-", False, False),
        (r"\q", "q", True, False),
        (r"\b*", "app", False, False),
        (r"\x{61}", "a", True, True),
        (r"\u0041", "A", False, False),
        (r"\C", "x", True, True),
        (r"\N{2}", "app", True, True),
        ("(*atomic:a)", "a", False, True),
        ("(*NOTEMPTY)a", "a", False, True),
        (r"\Qa.b\E", "a.b", True, True),
        (r"[\R]", "R", True, False),
        (r"a(?=\Kb)", "ab", True, False),
        (r"[^\E]", "x", False, False),
        (r"^\p{Lu}", "App", True, True),
        (r"(?i)\p{Lu}", "a", False, True),
        (r"^\p{L}{2}$", "ap", True, True),
        (r"(a)\g{-1}", "aa", True, True),
        (r"\o{141}", "a", True, True),
        ("(?C)a", "app", True, True),
        ("[[:<:]]app", "my-app", True, True),
        ("[[:<:]]app", "myapp", False, False),
        ("app[[:>:]]", "apple", False, False),
        ("(", "x", False, False),
        ("*", "x", False, False),
    ],
)
def test_regex_matching_agrees_with_old_and_new_erlang(expression: str, name: str, old: bool, new: bool) -> None:
    assert match_expression(expression, name, OLD).matches is old
    assert match_expression(expression, name, NEW).matches is new


def test_catastrophic_backtracking_is_aborted() -> None:
    assert match_expression("^(a+)+$", "a" * 60 + "!", NEW).matches is False
    assert match_expression("^(a+)+$", "a" * 60 + "!", OLD).matches is None


def test_very_long_regex_matches_nothing_on_newer_brokers() -> None:
    expression = "a" * 1025
    assert match_expression(expression, expression, NEW).matches is False
    assert match_expression(expression, expression, OLD).matches is True
