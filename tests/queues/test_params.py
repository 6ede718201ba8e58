"""A question for queues reads back from its address as it was, and from anything else as something harmless."""

from __future__ import annotations

from typing import Any

import pytest
from django.http import QueryDict
from hypothesis import given
from hypothesis import strategies as st

from dashboard.lists.query import PAGE_SIZES
from dashboard.lists.queues.listing import QUEUES
from dashboard.lists.queues.query import QueuesQuery
from dashboard.queries.queues.states import State

TEXT = st.text(max_size=80).filter(lambda text: not any(0xD800 <= ord(letter) < 0xE000 for letter in text))
QUESTIONS = st.builds(
    QueuesQuery,
    name=TEXT,
    regex=st.booleans(),
    vhost=TEXT,
    type=st.sampled_from(["", "classic", "quorum", "stream"]),
    state=st.sampled_from(["", *State]).map(str),
    backlog=st.booleans(),
    no_consumers=st.booleans(),
    dlq=st.booleans(),
    sort=st.builds(str.__add__, st.sampled_from(["", "-"]), st.sampled_from(QUEUES.sortable)),
    cols=st.lists(st.sampled_from(QUEUES.choosable), unique=True).map(tuple),
    page=st.integers(1, 999_999),
    page_size=st.sampled_from(PAGE_SIZES),
)


def from_address(query: str) -> QueuesQuery:
    return QUEUES.read(dict(QueryDict(query.removeprefix("?")).lists()))


@given(QUESTIONS)
def test_it_reads_back_from_its_address(params: QueuesQuery) -> None:
    assert from_address(params.query()) == params


@given(QUESTIONS)
def test_it_reads_back_from_a_subscription(params: QueuesQuery) -> None:
    assert QUEUES.read(params.plain()) == params


@given(
    st.dictionaries(
        st.sampled_from(["name", "regex", "vhost", "sort", "cols", "page", "page_size", "state", "other"]),
        st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists),
    )
)
def test_it_makes_something_of_anything(data: dict[str, Any]) -> None:
    params = QUEUES.read(data)
    assert params.page >= 1
    assert params.page_size in PAGE_SIZES
    assert params.sort_key in QUEUES.sortable
    params.name.encode()
    assert from_address(params.query()) == params


def test_it_is_short_where_all_is_usual() -> None:
    assert QueuesQuery().query() == ""
    assert QueuesQuery(name="a&b", page=3).query() == "?name=a%26b&page=3"


def test_it_begins_at_the_first_page_when_anything_changes() -> None:
    assert from_address(QueuesQuery(page=7, name="x").query(backlog=True)) == QueuesQuery(name="x", backlog=True)
    assert from_address(QueuesQuery(page=7).query(page=8)).page == 8


def test_it_takes_the_last_of_two() -> None:
    # A form's button stands behind its hidden field.
    assert from_address("?sort=-state&sort=ready").sort == "ready"


def test_it_mends_half_characters() -> None:
    assert QUEUES.read({"name": "\ud800x"}).name == "?x"


@given(QUESTIONS)
def test_it_has_nothing_to_say_of_its_own_addresses(params: QueuesQuery) -> None:
    assert not QUEUES.unread(dict(QueryDict(params.query().removeprefix("?")).lists()))


@pytest.mark.parametrize(
    ("query", "says"),
    [
        ("state=stoped", "Unknown state “stoped” was ignored."),
        ("colour=red&name=a", "Unknown filter “colour” was ignored."),
        ("backlog=maybe", "“backlog=maybe” is not a valid yes/no value and was ignored."),
        ("backlog=0&dlq=&state=&type=", ""),
        ("sort=-sise", "Unknown column “sise” was ignored."),
        ("cols=ready&cols=readdy", "Unknown column “readdy” was ignored."),
        ("page=last", "There is no page “last”. Showing the first page."),
        ("page_size=70", "The page size must be 50, 100 or 200. Showing 50 rows."),
        ("state=" + 300 * "x", f"Unknown state “{39 * 'x'}…” was ignored."),
    ],
)
def test_it_says_what_of_an_address_it_did_not_understand(query: str, says: str) -> None:
    asked = dict(QueryDict(query).lists())
    assert " ".join(QUEUES.unread(asked)) == says
    assert QUEUES.read(asked).state == ""


def test_it_does_not_go_on_for_ever_about_it() -> None:
    said = QUEUES.unread({f"x{number}": ["1"] for number in range(300)})
    assert len(said) == 4
    assert said[-1] == "297 more parameters were ignored."
