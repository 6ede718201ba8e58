"""Filtering, sorting and pagination of the queue list, by example and by property."""

import math
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dashboard.common.lists.query import PAGE_SIZES
from dashboard.common.lists.selection import compute_page_number_and_count
from dashboard.common.metrics.cell_keys import build_queue_key
from dashboard.common.queues.arrays import QueueRows
from dashboard.common.queues.queue_line import build_queue_row_data
from dashboard.common.queues.state_names import State
from dashboard.common.queues.verdicts import QueueVerdict, Verdicts
from dashboard.queues.lists.columns import COLUMNS
from dashboard.queues.lists.listing import QUEUES
from dashboard.queues.lists.query import QueuesQuery
from dashboard.queues.lists.select import filter_and_sort_queues
from dashboard.queues.lists.summary import describe_backlogs, summarize_matching_queues
from tests.queues.lists.row_builders import NAN, names, part, queue
from tests.support.examples import scale_examples

# Sorting by owner reads the teams.
pytestmark = pytest.mark.django_db


SHOP = part(
    [
        queue(
            "orders.created", "shop", type="quorum", state="running", ready=5, unacked=1, consumers=2, publish_rate=1
        ),
        queue("Orders.paid", "shop", type="classic", state="running", ready=0, unacked=0, consumers=1, publish_rate=0),
        queue("orders.dlq", "shop", type="quorum", dead_letters_of=("orders.created",), ready=7, consumers=0),
        queue("mail.failed", "mail", type=None, named_like_dlq=True, ready=0, consumers=0),
        queue("lonely", "mail", type="classic", ready=9, unacked=0, consumers=0),
        queue("silent", "mail", type="stream"),
        queue("log", "mail", type="stream", ready=100, unacked=0, consumers=0),
    ]
)
ROWS = QueueRows([SHOP])


@pytest.mark.parametrize(
    ("params", "found"),
    [
        (QueuesQuery(name="ORDERS"), {"orders.created", "Orders.paid", "orders.dlq"}),
        (QueuesQuery(name="orders.*"), {"orders.created", "Orders.paid", "orders.dlq"}),
        (QueuesQuery(name=" *.DLQ"), {"orders.dlq"}),
        (QueuesQuery(name="lonely\u00a0 "), {"lonely"}),
        (QueuesQuery(name="s.c"), {"orders.created"}),
        (QueuesQuery(name="s.*d$", regex=True), {"orders.created", "Orders.paid"}),
        (QueuesQuery(name="^l", regex=True), {"lonely", "log"}),
        (QueuesQuery(name=".", regex=False), {"orders.created", "Orders.paid", "orders.dlq", "mail.failed"}),
        (QueuesQuery(vhost="shop", type="quorum"), {"orders.created", "orders.dlq"}),
        (QueuesQuery(vhost="sho"), set()),
        (QueuesQuery(state="stopped"), {"lonely"}),
        (QueuesQuery(state="no such state"), set()),
        (QueuesQuery(state="holding"), {"orders.dlq"}),
        (QueuesQuery(backlog=True), {"orders.created", "orders.dlq", "lonely"}),
        (QueuesQuery(no_consumers=True), {"orders.dlq", "mail.failed", "lonely", "log"}),
        (QueuesQuery(lacks_consumer=True), {"lonely"}),
        (QueuesQuery(dlq=True), {"orders.dlq", "mail.failed"}),
        (QueuesQuery(dlq=True, backlog=True), {"orders.dlq"}),
    ],
)
def test_filters_select_the_matching_queues(params: QueuesQuery, found: set[str]) -> None:
    assert set(names(ROWS, params)) == found


def test_filter_counts_reflect_the_other_active_filters() -> None:
    counts = filter_and_sort_queues(ROWS, QueuesQuery(vhost="mail", backlog=True)).counts
    assert counts == {
        "all": 4,
        "backlog": 1,
        "has_messages": 1,
        "no_consumers": 3,
        "lacks_consumer": 1,
        "dlq": 1,
        "named": 1,
    }


def test_default_sort_is_by_severity_then_backlog() -> None:
    assert names(ROWS, QueuesQuery())[:2] == ["lonely", "orders.dlq"]
    assert names(ROWS, QueuesQuery())[3:5] == ["log", "orders.created"]


def test_delay_queue_without_consumers_is_not_a_problem() -> None:
    rows = QueueRows(
        [
            part(
                [
                    queue("orders.retry.30s", ready=12, unacked=0, consumers=0, waits=True),
                    queue("orders.retry.2m", ready=0, unacked=0, consumers=0, ack_rate=0, waits=True),
                    queue("orders", ready=3, unacked=0, consumers=0),
                ]
            )
        ]
    )
    assert names(rows, QueuesQuery(state="waiting")) == ["orders.retry.30s"]
    assert names(rows, QueuesQuery(state="stopped")) == ["orders"]
    assert names(rows, QueuesQuery()) == ["orders", "orders.retry.30s", "orders.retry.2m"]
    # The `no_consumers` filter still includes delay queues.
    assert set(names(rows, QueuesQuery(no_consumers=True))) == {"orders.retry.30s", "orders.retry.2m", "orders"}


def test_full_queue_also_matches_the_no_consumers_state_filter() -> None:
    one = part([queue("full", ready=9, consumers=0), queue("busy", ready=9, consumers=1), queue("idle", consumers=0)])
    verdicts = Verdicts(dict.fromkeys(one.table.slots[:2].tolist(), QueueVerdict(State.LOSING)))
    rows = QueueRows([replace(one, verdicts=verdicts)])
    assert set(names(rows, QueuesQuery(state="losing"))) == {"full", "busy"}
    assert names(rows, QueuesQuery(state="stopped")) == ["full"]


def test_unknown_values_sort_last_in_both_directions() -> None:
    assert names(ROWS, QueuesQuery(sort="ready"))[-1] == "silent"
    assert names(ROWS, QueuesQuery(sort="-ready"))[-1] == "silent"
    assert names(ROWS, QueuesQuery(sort="-ready"))[:2] == ["log", "lonely"]
    assert names(ROWS, QueuesQuery(sort="type"))[-1] == "mail.failed"
    assert names(ROWS, QueuesQuery(sort="-type"))[-1] == "mail.failed"


def test_infinite_drain_time_sorts_before_unknown() -> None:
    rows = QueueRows(
        [part([queue("a", drain_time=NAN), queue("b", drain_time=math.inf), queue("c", drain_time=60.0), queue("d")])]
    )
    assert names(rows, QueuesQuery(sort="drain_time")) == ["c", "b", "a", "d"]
    assert names(rows, QueuesQuery(sort="-drain_time")) == ["b", "c", "a", "d"]


def test_sorting_by_name_ignores_case() -> None:
    assert names(ROWS, QueuesQuery(vhost="shop", sort="name")) == ["orders.created", "orders.dlq", "Orders.paid"]


@pytest.mark.parametrize(
    ("expression", "word"),
    [
        ("(a", "missing closing parenthesis"),
        ("a)", "unmatched closing parenthesis"),
        ("[a", "missing closing bracket in [a"),
        ("*", "nothing to repeat before *"),
        ("a**", "invalid repetition **"),
        ("(?=a)", "no lookahead"),
        (r"(a)\1", "no backreferences"),
        ("a{9999}", "is too large"),
        ("a" * 251, "can have at most 250 characters"),
        (r"\q", r"\q is not supported."),
        ("(((.{1,99}){1,99}){1,99})", "is too large"),
    ],
)
def test_invalid_regex_is_reported_and_ignored(expression: str, word: str) -> None:
    found = filter_and_sort_queues(ROWS, QueuesQuery(name=expression, regex=True))
    assert word in found.name_error
    assert len(found.ordered) == len(ROWS)


def test_slow_regex_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = QueueRows([part([queue(f"q{number}") for number in range(100)])])
    monkeypatch.setattr("dashboard.queues.lists.select._EXPRESSION_SECONDS", -1.0)
    found = filter_and_sort_queues(rows, QueuesQuery(name="q", regex=True))
    assert found.name_error.startswith("This regular expression is too slow for 100 queue names.")
    assert len(found.ordered) == 100


def test_sorting_works_across_brokers() -> None:
    one = part([queue("b", ready=1), queue("d", ready=1)], broker_id=1, broker="one")
    two = part([queue("a", ready=1), queue("c", ready=1), queue("d", ready=1)], broker_id=2, broker="two")
    rows = QueueRows([one, two])
    assert names(rows, QueuesQuery(sort="-ready")) == ["a", "b", "c", "d", "d"]
    assert [
        line.key for line in build_queue_row_data(rows, filter_and_sort_queues(rows, QueuesQuery(sort="name")).ordered)
    ][-2:] == [
        build_queue_key(1, 1),
        build_queue_key(2, 2),
    ]
    assert names(rows, QueuesQuery(sort="-broker"))[0] == "a"


def test_hidden_rows_are_never_selected_or_counted() -> None:
    rows = QueueRows([part([queue("mine", "a", ready=1), queue("theirs", "b", ready=1)], seen=[0])])
    assert names(rows, QueuesQuery()) == ["mine"]
    assert names(rows, QueuesQuery(name="theirs")) == []
    assert filter_and_sort_queues(rows, QueuesQuery(name=".", regex=True)).counts["all"] == 1


def test_rates_of_a_stale_broker_are_unknown() -> None:
    rows = QueueRows([part([queue("q", ready=3, publish_rate=2)], fresh=False)])
    assert rows.get_metric("ready").tolist() == [3]
    assert math.isnan(rows.get_metric("publish_rate")[0])
    assert names(rows, QueuesQuery(state="stale")) == ["q"]


FIGURE = st.sampled_from([NAN, 0.0, 1.0, 2.0, 1e9])
QUEUE = st.builds(
    queue,
    st.text(alphabet="abAB.ä%/", min_size=1, max_size=6),
    st.sampled_from(["/", "a", "b"]),
    type=st.sampled_from([None, "classic", "quorum", "stream"]),
    state=st.sampled_from([None, "running", "idle", "down", "minority", "flow"]),
    policy=st.sampled_from([None, "p"]),
    dead_letters_of=st.sampled_from([(), ("x",)]),
    named_like_dlq=st.booleans(),
    ready=FIGURE,
    unacked=FIGURE,
    consumers=FIGURE,
    publish_rate=FIGURE,
)
MANY = st.lists(QUEUE, max_size=12, unique_by=lambda one: one[:2])
QUESTION = st.builds(
    QueuesQuery,
    name=st.sampled_from(["", "a", "B", ".", "[ab]", "("]),
    regex=st.booleans(),
    vhost=st.sampled_from(["", "a"]),
    type=st.sampled_from(["", "quorum"]),
    state=st.sampled_from(["", "ok", "stopped"]),
    backlog=st.booleans(),
    no_consumers=st.booleans(),
    dlq=st.booleans(),
    sort=st.builds(str.__add__, st.sampled_from(["", "-"]), st.sampled_from(QUEUES.sortable_column_keys)),
    page_size=st.sampled_from(PAGE_SIZES),
)


@settings(max_examples=scale_examples(60), deadline=None)
@given(MANY, MANY, QUESTION)
def test_filtering_preserves_the_sort_order(one: list, two: list, params: QueuesQuery) -> None:
    rows = QueueRows([part(one, broker_id=1, broker="one"), part(two, broker_id=2, broker="two")])
    found = filter_and_sort_queues(rows, params).ordered.tolist()
    assert len(set(found)) == len(found)
    assert set(found) <= set(range(len(rows)))
    # Without filters, the result is a permutation of all rows.
    every = filter_and_sort_queues(rows, QueuesQuery(sort=params.sort)).ordered.tolist()
    assert sorted(every) == list(range(len(rows)))
    # Filtering preserves the relative order.
    assert [row for row in every if row in set(found)] == found


@settings(max_examples=scale_examples(60), deadline=None)
@given(MANY, st.sampled_from(QUEUES.sortable_column_keys))
def test_every_column_sorts_with_unknown_values_last(queues: list, key: str) -> None:
    rows = QueueRows([part(queues)])
    order = COLUMNS[key].order
    assert order is not None
    values = order(rows)
    for sort, sign in ((key, 1), (f"-{key}", -1)):
        shown = [values[row] for row in filter_and_sort_queues(rows, QueuesQuery(sort=sort)).ordered.tolist()]
        known = [sign * value for value in shown if not math.isnan(value)]
        assert known == sorted(known)
        assert not any(math.isnan(value) for value in shown[: len(known)])


@given(st.integers(0, 1000), st.sampled_from(PAGE_SIZES), st.integers(1, 50))
def test_pages_cover_every_row_exactly_once(total: int, size: int, asked: int) -> None:
    page, pages = compute_page_number_and_count(total, QueuesQuery(page=asked, page_size=size))
    assert page == min(asked, pages)
    rows = list(range(total))
    assert [row for number in range(pages) for row in rows[number * size : (number + 1) * size]] == rows
    assert total == 0 or rows[(pages - 1) * size :]


def test_summary_totals_are_consistent() -> None:
    silent = part([queue("away", "x", ready=4, unacked=0, consumers=0)], broker_id=2, broker="edge", fresh=False)
    both = QueueRows([SHOP, silent])
    assert summarize_matching_queues(both, filter_and_sort_queues(both, QueuesQuery()), QueuesQuery(), "") == (
        "8 queues, 21 ready (excluding 1 stale queue)."
    )
    assert (
        describe_backlogs(both, filter_and_sort_queues(both, QueuesQuery()))
        == "2 queues have a backlog, including 1 with no consumers."
    )
    alone = QueueRows([silent])
    assert (
        describe_backlogs(alone, filter_and_sort_queues(alone, QueuesQuery()))
        == "1 queue has a backlog and no consumers."
    )
