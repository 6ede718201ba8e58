"""Queue list queries round-trip through URLs, and invalid input falls back to defaults."""

from typing import Any

import pytest
from django.http import QueryDict
from hypothesis import given
from hypothesis import strategies as st

from dashboard.common.lists.query import PAGE_SIZES
from dashboard.common.queues.state_names import State
from dashboard.queues.lists.listing import QUEUES
from dashboard.queues.lists.query import QueuesQuery

TEXT = st.text(max_size=80).filter(lambda text: not any(0xD800 <= ord(char) < 0xE000 for char in text))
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
    sort=st.builds(str.__add__, st.sampled_from(["", "-"]), st.sampled_from(QUEUES.sortable_column_keys)),
    cols=st.lists(st.sampled_from(QUEUES.optional_column_keys), unique=True).map(tuple),
    page=st.integers(1, 999_999),
    page_size=st.sampled_from(PAGE_SIZES),
)


def parse_query_string(query: str) -> QueuesQuery:
    return QUEUES.parse_query(dict(QueryDict(query.removeprefix("?")).lists()))


@given(QUESTIONS)
def test_query_round_trips_through_the_url(params: QueuesQuery) -> None:
    assert parse_query_string(params.build_query_string()) == params


@given(QUESTIONS)
def test_query_survives_conversion_to_subscription_parameters(params: QueuesQuery) -> None:
    assert QUEUES.parse_query(params.to_subscription_params()) == params


@pytest.mark.slow
@given(
    st.dictionaries(
        st.sampled_from(["name", "regex", "vhost", "sort", "cols", "page", "page_size", "state", "other"]),
        st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists),
    )
)
def test_arbitrary_input_gives_a_valid_query(data: dict[str, Any]) -> None:
    params = QUEUES.parse_query(data)
    assert params.page >= 1
    assert params.page_size in PAGE_SIZES
    assert params.sort_key in QUEUES.sortable_column_keys
    params.name.encode()
    assert parse_query_string(params.build_query_string()) == params


def test_default_values_are_omitted_from_the_url() -> None:
    assert QueuesQuery().build_query_string() == ""
    assert QueuesQuery(name="a&b", page=3).build_query_string() == "?name=a%26b&page=3"


def test_changing_a_filter_resets_to_the_first_page() -> None:
    assert parse_query_string(QueuesQuery(page=7, name="x").build_query_string(backlog=True)) == QueuesQuery(
        name="x", backlog=True
    )
    assert parse_query_string(QueuesQuery(page=7).build_query_string(page=8)).page == 8


def test_last_value_of_a_repeated_parameter_wins() -> None:
    # A form's submit button comes after its hidden field.
    assert parse_query_string("?sort=-state&sort=ready").sort == "ready"


def test_lone_surrogates_are_replaced() -> None:
    assert QUEUES.parse_query({"name": "\ud800x"}).name == "?x"


@given(QUESTIONS)
def test_generated_urls_cause_no_warnings(params: QueuesQuery) -> None:
    assert not QUEUES.describe_ignored_params(dict(QueryDict(params.build_query_string().removeprefix("?")).lists()))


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
def test_invalid_parameters_cause_warnings(query: str, says: str) -> None:
    asked = dict(QueryDict(query).lists())
    assert " ".join(QUEUES.describe_ignored_params(asked)) == says
    assert QUEUES.parse_query(asked).state == ""


def test_number_of_warnings_is_limited() -> None:
    said = QUEUES.describe_ignored_params({f"x{number}": ["1"] for number in range(300)})
    assert len(said) == 4
    assert said[-1] == "297 more parameters were ignored."
