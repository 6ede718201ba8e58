"""The selection of queues by patterns, exclusions and kind."""

from fnmatch import fnmatchcase

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from brokers.registry.details import QueueDetail
from brokers.registry.selection import NameSelection, is_work_queue
from tests.support.cases import all_cases

TEXT = st.text("ab,![]*? \n", min_size=1, max_size=5)
SELECTIONS = st.builds(
    NameSelection.from_fields, st.just(""), st.lists(TEXT, max_size=3), st.lists(TEXT, max_size=2), st.booleans()
)


@given(SELECTIONS, TEXT)
def test_matching_agrees_with_fnmatch(selection: NameSelection, other: str) -> None:
    for name in (other, *selection.include, *selection.exclude):
        is_included = any(fnmatchcase(name, pattern) for pattern in selection.include or ["*"])
        is_excluded = any(fnmatchcase(name, pattern) for pattern in selection.exclude)
        assert selection.matches_name(name) == (is_included and not is_excluded)


@given(SELECTIONS)
def test_stored_selection_reads_back(selection: NameSelection) -> None:
    assert NameSelection.from_stored(selection.to_stored()) == selection
    assert NameSelection.from_fields(**selection.to_fields("pattern")) == selection


def test_lone_wildcard_is_described_as_all() -> None:
    assert NameSelection.from_fields("*", (), ["*.dlq"], False).describe() == "all queues except *.dlq"


def test_many_wildcards_do_not_backtrack() -> None:
    # With backtracking, this would never finish.
    selection = NameSelection(("*a" * 200 + "*b", "*a" * 100 + "*c"), ("*a" * 200 + "*d",))
    assert not selection.matches_name("a" * 255)
    assert selection.matches_name("a" * 254 + "c")


@all_cases(
    "name, detail, expected",
    [
        ("orders", QueueDetail(durable=True), True),
        ("orders", QueueDetail(), True),
        ("failed", QueueDetail(dead_letters_of=("orders",)), False),
        ("orders.dlq", QueueDetail(named_like_dlq=True), False),
        ("orders.dlq", QueueDetail(named_like_dlq=True, dead_letter_override=False), True),
        ("orders.retry", QueueDetail(waits=True), False),
        ("replies", QueueDetail(exclusive=True), False),
        ("amq.gen-abc", QueueDetail(), False),
    ],
)
def test_work_queues(name: str, detail: QueueDetail, expected: bool) -> None:
    assert is_work_queue(name, msgspec.json.encode(detail)) == expected
