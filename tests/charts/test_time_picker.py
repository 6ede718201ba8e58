"""The time picker's parsing and labels, and the range that redirects carry."""

import datetime as dt
from collections.abc import Iterator

import pytest
from django.http import HttpResponseRedirect
from django.test import RequestFactory
from django.urls import get_resolver
from django.utils import timezone

from dashboard.core.time_range.carried import COOKIE, RANGE_PAGES, CarriedRangeMiddleware
from dashboard.core.time_range.forms import TimeRangeForm
from dashboard.core.time_range.period import Period, parse_period


def to_ms(utc: str) -> int:
    return int(dt.datetime.fromisoformat(f"{utc}Z").timestamp()) * 1000


NOW_MS = to_ms("2025-12-01T12:00")


@pytest.fixture(autouse=True)
def _in_berlin() -> Iterator[None]:
    with timezone.override("Europe/Berlin"):
        yield


def submit(data: dict[str, str]) -> Period:
    form = TimeRangeForm(data, NOW_MS)
    assert form.is_valid(), form.errors
    return form.period


def test_relative_ranges_stay_live() -> None:
    assert submit({"range": "90 min"}).label == "Last 90 minutes"
    assert submit({"from": "now-1d", "to": "now"}).query == {"range": "24h"}
    assert submit(Period(range="1y").field_values).label == "Last year"


def test_times_are_local_unless_they_name_a_zone() -> None:
    period = submit({"from": "2025-11-23 14:00", "to": "2025-11-23 14:30 UTC"})
    assert period == Period(to_ms("2025-11-23T13:00"), to_ms("2025-11-23T14:30"))
    assert period.label == "23 Nov 2025 14:00 to 15:30"


def test_a_date_covers_the_whole_day_when_clocks_change() -> None:
    for day, start, end in (("03-30", "03-29T23", "03-30T22"), ("10-26", "10-25T22", "10-26T23")):
        period = submit({"from": f"2025-{day}", "to": f"2025-{day}"})
        assert period == Period(to_ms(f"2025-{start}:00"), to_ms(f"2025-{end}:00"))


def test_range_in_the_repeated_hour_survives_being_applied_again() -> None:
    period = Period(to_ms("2025-10-26T01:10"), to_ms("2025-10-26T01:40"))
    assert period.label == "26 Oct 2025 02:10 CET to 02:40 CET"
    assert submit(period.field_values) == period


def test_invalid_input_is_reported_on_its_field() -> None:
    for data, field, message in (
        ({"range": "5"}, "range", "such as 45m"),
        ({"range": ""}, "range", "such as 45m"),
        ({"from": "2025-02-30 10:00"}, "from", "Enter a date and time"),
        ({"from": "1430"}, "from", "colon"),
        ({"from": "9" * 16}, "from", "1970 and 2199"),
        ({"from": "2025-12-02"}, "from", "future"),
        ({"from": "2020-01-01"}, "from", "400 days"),
        ({"to": "2025-11-01"}, "from", "Enter a start"),
        ({"from": "2025-11-03", "to": "2025-11-01"}, "to", "ends before it starts"),
    ):
        assert message in TimeRangeForm(data, NOW_MS).errors[field][0], data


def test_lists_accept_open_ends_and_hide_nothing_for_an_invalid_range() -> None:
    assert submit({"from": "2020-01-01", "to": "now", "open_ended": "1"}).label == "Since 1 Jan 2020 00:00"
    assert parse_period({"to": "2025-11-23T14:00"}, NOW_MS) == Period(None, to_ms("2025-11-23T13:00"))
    for params in ({"range": "soon"}, {"from": "\x00"}, {"to": "9" * 16}, {"from": "20", "to": "10"}):
        period = parse_period(params, NOW_MS)
        assert not period.is_limited
        assert period.problem.endswith("Showing all time.")


def test_redirects_carry_the_range_only_to_pages_that_share_it(rf: RequestFactory) -> None:
    def follow(target: str) -> str:
        request = rf.get("/find")
        request.COOKIES[COOKIE] = "from=1&to=2&vhost=other"
        return CarriedRangeMiddleware(lambda _: HttpResponseRedirect(target))(request)["Location"]

    assert follow("/brokers/1/queue?name=a#top") == "/brokers/1/queue?name=a&from=1&to=2#top"
    for target in ("/charts?range=5m", "/settings/audit", "/brokers/1/queue/messages", "https://sso.example/"):
        assert follow(target) == target
    assert set(RANGE_PAGES) <= set(get_resolver().namespace_dict["pages"][1].reverse_dict)
