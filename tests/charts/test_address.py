"""The address of a chart: what it says comes back the same, and anything else is a sentence."""

from __future__ import annotations

import datetime as dt
from urllib.parse import parse_qs
from zoneinfo import ZoneInfo

from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.series.metrics import Kind
from dashboard.charts.address import (
    BYS,
    COMPARES,
    MOST_SERIES,
    MOST_TOPS,
    RANKED,
    ChartAddress,
    ChartedMeasure,
    Top,
    moment_ms,
    read_address,
)
from dashboard.charts.charted_measures import measures_of
from tests.support.cases import all_cases

# What RabbitMQ takes for a name: any text of UTF-8; NUL is in none that Warren stores.
names = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00"), max_size=60)
ids = st.integers(1, 2**63 - 1)


@st.composite
def sources(draw: st.DrawFn) -> ChartedMeasure:
    kind = draw(st.sampled_from(Kind))
    vhost = draw(names) if kind in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST} else ""
    name = draw(names) if kind in {Kind.QUEUE, Kind.EXCHANGE, Kind.NODE} else ""
    return ChartedMeasure(draw(st.sampled_from(sorted(measures_of(kind)))), kind, draw(ids), vhost, name)


@st.composite
def tops(draw: st.DrawFn) -> Top:
    kind = draw(st.sampled_from(RANKED))
    vhost = draw(st.none() | names) if kind in {Kind.QUEUE, Kind.EXCHANGE} else None
    measure = draw(st.sampled_from(sorted(measures_of(kind))))
    return Top(draw(st.integers(1, MOST_SERIES)), measure, draw(st.sampled_from(sorted(BYS))), kind, draw(ids), vhost)


charts = st.builds(
    ChartAddress,
    st.lists(sources(), max_size=MOST_SERIES, unique=True).map(tuple),
    st.lists(tops(), max_size=MOST_TOPS, unique=True).map(tuple),
    st.sampled_from(["", *COMPARES]),
    st.sampled_from([{}, {"range": "1h"}, {"from": "1790000000000", "to": "1790003600000"}]),
    st.integers(0, 99_999_999),
)


@given(charts)
@settings(deadline=None)
def test_it_says_all_that_the_chart_shows(chart: ChartAddress) -> None:
    assert read_address(parse_qs(chart.query(), keep_blank_values=True)) == chart


@given(st.dictionaries(st.sampled_from(["s", "top", "compare", "step", "range", "from", "to"]), st.lists(st.text())))
@settings(deadline=None)
def test_it_takes_any_address_for_a_chart_or_says_why_not(params: dict[str, list[str]]) -> None:
    asked = read_address(params)
    assert all(sentence.endswith(".") for sentence in asked.problems)
    assert read_address(parse_qs(asked.query(), keep_blank_values=True)).sources == asked.sources
    assert bool(params.get("s")) <= bool(asked.sources or asked.problems)


@all_cases(
    ("params", "says"),
    [
        ({"s": ["secret:queue:1:%2F:orders"]}, "A queue has no metric “secret”"),
        ({"s": ["ready:planet:1:%2F:orders"]}, "Unknown kind “planet”"),
        ({"s": ["ready:queue:0:%2F:orders"]}, "There is no broker “0”"),
        ({"s": ["ready:queue:²:%2F:orders"]}, "There is no broker “²”"),
        ({"s": [f"ready:queue:{2**63}:%2F:orders"]}, "There is no broker"),
        ({"s": ["ready"]}, "Invalid series"),
        ({"s": ["ready:broker:1:%2F:"]}, "too many names"),
        ({"s": ["ready:queue:1:%2F:%00"]}, "a name that RabbitMQ does not allow"),
        ({"s": ["published:queue:1:%2F:orders"]}, "no metric “published”"),
        ({"s": [f"ready:queue:1:%2F:{number}" for number in range(12)]}, "The last 2 are not shown"),
        ({"top": ["11:ready:mean:queue:1"]}, "1 to 10 series"),
        ({"top": ["000500000:ready:mean:queue:1"]}, "1 to 10 series"),
        ({"top": ["5:ready:median:queue:1"]}, "ranked by"),
        ({"top": ["5:ready:mean:broker:1"]}, "Unknown kind “broker”"),
        ({"compare": ["year"]}, "compare with yesterday or last week"),
        ({"step": ["-1"]}, "whole number of seconds"),
    ],
)
def test_it_says_what_can_not_be_shown(params: dict[str, list[str]], says: str) -> None:
    assert any(says in sentence for sentence in read_address(params).problems), read_address(params).problems


def test_it_reads_times_of_the_viewers_zone() -> None:
    madrid = ZoneInfo("Europe/Madrid")
    local = dt.datetime(2026, 7, 1, 12, 30, tzinfo=madrid)
    assert moment_ms("2026-07-01T12:30", madrid) == str(int(local.timestamp() * 1000))
    assert moment_ms("2026-07-01T10:30:00Z", madrid) == str(int(local.timestamp() * 1000))
    assert moment_ms("2026-07-01T12:30:00 02:00", dt.UTC) == str(int(local.timestamp() * 1000))
    assert moment_ms("yesterday", madrid) == "yesterday"


@all_cases(
    ("local", "first", "latest"),
    [
        ("2026-10-25T02:30", "2026-10-25T00:30Z", "2026-10-25T01:30Z"),  # comes twice
        ("2026-03-29T02:30", "2026-03-29T01:30Z", "2026-03-29T01:30Z"),  # is skipped
        ("2026-07-01T02:30", "2026-07-01T00:30Z", "2026-07-01T00:30Z"),
    ],
)
def test_a_local_time_that_comes_twice_can_be_the_second(local: str, first: str, latest: str) -> None:
    berlin = ZoneInfo("Europe/Berlin")
    assert moment_ms(local, berlin) == moment_ms(first, dt.UTC)
    assert moment_ms(local, berlin, latest=True) == moment_ms(latest, dt.UTC)


def test_a_window_ends_in_the_second_of_two_hours_of_one_name() -> None:
    berlin = ZoneInfo("Europe/Berlin")
    window = read_address({"from": ["2026-10-25T01:30"], "to": ["2026-10-25T02:30"]}, berlin).window
    assert int(window["to"]) - int(window["from"]) == 2 * 3_600_000
