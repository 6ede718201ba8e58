"""Lists of name patterns in a form field."""

from fnmatch import fnmatchcase

from hypothesis import example, given
from hypothesis import strategies as st

from brokers.core.units.patterns import escape_glob, format_pattern_list, parse_pattern_list
from tests.support.cases import all_cases

TRICKY = st.text("ab,![]*?- \t\n\r␊␛", min_size=1, max_size=7)


@all_cases(
    "text, patterns",
    [
        ("", []),
        (" orders.* ,billing,, ", ["orders.*", "billing"]),
        ("a\r\nb\nc", ["a", "b", "c"]),
        ("my queue, !b", ["my queue", "!b"]),
        ("a[,]b, c", ["a,b", "c"]),
        ("shard[1,2], c", ["shard[1,2]", "c"]),
        ("a[, b", ["a[", "b"]),
    ],
)
def test_text_is_split_at_commas_and_line_breaks(text: str, patterns: list[str]) -> None:
    assert parse_pattern_list(text) == patterns


@given(st.lists(TRICKY, max_size=3), st.lists(TRICKY, max_size=5))
@example(["a[", "b]"], ["a[", "b]"])
@example(["a\nb", "[\n]", "␊"], ["a\nb", "a-b", "\n", "␊"])
@example([f"[{'a' * 300},]"], [","])
@example(["[!]", "[]", "]"], ["[!]", "[]"])
def test_stored_patterns_keep_their_meaning_in_a_form(patterns: list[str], names: list[str]) -> None:
    text = format_pattern_list(patterns)
    # A text input drops line breaks, and the form strips the text.
    submitted = parse_pattern_list(text.replace("\n", "").replace("\r", "").strip())
    for stored, parsed in zip(patterns, submitted, strict=True):
        for name in (*names, stored, stored.replace("*", "a").replace("?", ",")):
            assert fnmatchcase(name, parsed) == fnmatchcase(name, stored)
    assert format_pattern_list(submitted) == text


@given(TRICKY, TRICKY)
def test_escaped_name_matches_only_itself_after_a_round_trip(name: str, other: str) -> None:
    [pattern] = parse_pattern_list(format_pattern_list([escape_glob(name)]))
    assert fnmatchcase(name, pattern)
    assert fnmatchcase(other, pattern) == (other == name)
