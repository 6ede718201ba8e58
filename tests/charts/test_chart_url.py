"""Tests for building and parsing chart URLs."""

import datetime as dt
from urllib.parse import parse_qs
from zoneinfo import ZoneInfo

from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import (
    BYS,
    COMPARES,
    MOST_SERIES,
    MOST_TOPS,
    RANKED,
    ChartSeries,
    ChartUrl,
    TopRanking,
    normalize_timestamp,
    parse_chart_url,
)
from tests.support.cases import all_cases

# RabbitMQ allows any UTF-8 text as a name. Warren stores no names with NUL.
names = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00"), max_size=60)
ids = st.integers(1, 2**63 - 1)


@st.composite
def sources(draw: st.DrawFn) -> ChartSeries:
    kind = draw(st.sampled_from(Kind))
    vhost = draw(names) if kind in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST} else ""
    name = draw(names) if kind in {Kind.QUEUE, Kind.EXCHANGE, Kind.NODE} else ""
    return ChartSeries(draw(st.sampled_from(sorted(get_chartable_metrics(kind)))), kind, draw(ids), vhost, name)


@st.composite
def tops(draw: st.DrawFn) -> TopRanking:
    kind = draw(st.sampled_from(RANKED))
    vhost = draw(st.none() | names) if kind in {Kind.QUEUE, Kind.EXCHANGE} else None
    measure = draw(st.sampled_from(sorted(get_chartable_metrics(kind))))
    return TopRanking(
        draw(st.integers(1, MOST_SERIES)),
        measure,
        draw(st.sampled_from(sorted(BYS))),
        kind,
        draw(st.none() | ids),
        vhost,
        NameSelection.from_fields(
            draw(names),
            draw(st.lists(names, max_size=1)),
            draw(st.lists(names, max_size=2)),
            kind is Kind.QUEUE and draw(st.booleans()),
        ),
        draw(st.none() | ids) if kind is Kind.QUEUE else None,
    )


charts = st.builds(
    ChartUrl,
    st.lists(sources(), max_size=MOST_SERIES, unique=True).map(tuple),
    st.lists(tops(), max_size=MOST_TOPS, unique=True).map(tuple),
    st.sampled_from(["", *COMPARES]),
    st.sampled_from([{}, {"range": "1h"}, {"from": "1790000000000", "to": "1790003600000"}]),
    st.integers(0, 99_999_999),
)


@given(charts)
@settings(deadline=None)
def test_chart_url_round_trips(chart: ChartUrl) -> None:
    assert parse_chart_url(parse_qs(chart.query(), keep_blank_values=True)) == chart


@given(st.dictionaries(st.sampled_from(["s", "top", "compare", "step", "range", "from", "to"]), st.lists(st.text())))
@settings(deadline=None)
def test_parser_handles_arbitrary_parameters(params: dict[str, list[str]]) -> None:
    asked = parse_chart_url(params)
    assert all(detail.endswith(".") for detail in asked.problems)
    assert parse_chart_url(parse_qs(asked.query(), keep_blank_values=True)).sources == asked.sources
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
        ({"top": ["5:ready:mean:broker:1:team=1"]}, "Teams don’t own brokers"),
        ({"top": ["5:ready:mean:queue:*:team=x"]}, "There is no team “x”"),
        ({"top": [f"5:ready:mean:queue:*:name={'x' * 256}"]}, "at most 255 characters"),
        ({"compare": ["year"]}, "compare with yesterday or last week"),
        ({"step": ["-1"]}, "whole number of seconds"),
    ],
)
def test_invalid_parameters_report_an_error(params: dict[str, list[str]], says: str) -> None:
    assert any(says in detail for detail in parse_chart_url(params).problems), parse_chart_url(params).problems


def test_times_are_parsed_in_the_viewer_time_zone() -> None:
    madrid = ZoneInfo("Europe/Madrid")
    local = dt.datetime(2026, 7, 1, 12, 30, tzinfo=madrid)
    assert normalize_timestamp("2026-07-01T12:30", madrid) == str(int(local.timestamp() * 1000))
    assert normalize_timestamp("2026-07-01T10:30:00Z", madrid) == str(int(local.timestamp() * 1000))
    assert normalize_timestamp("2026-07-01T12:30:00 02:00", dt.UTC) == str(int(local.timestamp() * 1000))
    assert normalize_timestamp("someday", madrid) == "someday"


@all_cases(
    ("local", "first", "latest"),
    [
        ("2026-10-25T02:30", "2026-10-25T00:30Z", "2026-10-25T01:30Z"),  # occurs twice
        ("2026-03-29T02:30", "2026-03-29T01:30Z", "2026-03-29T01:30Z"),  # is skipped
        ("2026-07-01T02:30", "2026-07-01T00:30Z", "2026-07-01T00:30Z"),
    ],
)
def test_time_repeated_by_dst_can_resolve_to_either_occurrence(local: str, first: str, latest: str) -> None:
    berlin = ZoneInfo("Europe/Berlin")
    assert normalize_timestamp(local, berlin) == normalize_timestamp(first, dt.UTC)
    assert normalize_timestamp(local, berlin, latest=True) == normalize_timestamp(latest, dt.UTC)


def test_end_time_repeated_by_dst_uses_the_second_occurrence() -> None:
    berlin = ZoneInfo("Europe/Berlin")
    window = parse_chart_url({"from": ["2026-10-25T01:30"], "to": ["2026-10-25T02:30"]}, berlin).window
    assert int(window["to"]) - int(window["from"]) == 2 * 3_600_000
