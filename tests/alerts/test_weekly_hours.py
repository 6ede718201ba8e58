"""Weekly hours follow the local clock."""

import datetime as dt
from zoneinfo import ZoneInfo

from hypothesis import assume, given
from hypothesis import strategies as st

from brokers.findings.silences.weekly_hours import WEEKDAYS, WeeklyHours
from tests.install.separate_processes import run_python

# Days on which clocks change, including by half an hour and at midnight.
CHANGES = {
    "Europe/Berlin": ("03-29", "10-25"),
    "America/New_York": ("03-08", "11-01"),
    "America/Santiago": ("04-05", "09-06"),
    "Australia/Lord_Howe": ("04-05", "10-04"),
}
STEP_MS = 15 * 60_000
TIMES = st.integers(0, 95).map(lambda quarter: f"{quarter // 4:02}:{quarter % 4 * 15:02}")


def to_ms(utc: str) -> int:
    return int(dt.datetime.fromisoformat(f"2026-{utc}Z").timestamp()) * 1000


def test_periods_in_berlin():
    for case, (days, start, end, now, *period) in {
        "after midnight": ("sun", "22:00", "06:00", "01-05 01:00", "01-04 21:00", "01-05 05:00"),
        "at the end": ("sun", "22:00", "06:00", "01-05 05:00", "01-11 21:00", "01-12 05:00"),
        "whole weekend": ("sat sun", "00:00", "00:00", "01-04 12:00", "01-02 23:00", "01-04 23:00"),
        "short night": ("sat", "22:00", "06:00", "03-28 12:00", "03-28 21:00", "03-29 04:00"),
        "long night": ("sat", "22:00", "06:00", "10-24 12:00", "10-24 20:00", "10-25 05:00"),
        "skipped start": ("sun", "02:30", "04:00", "03-28 12:00", "03-29 01:00", "03-29 02:00"),
        "skipped end": ("sun", "01:00", "02:30", "03-28 12:00", "03-29 00:00", "03-29 01:00"),
        "all skipped": ("sun", "02:10", "02:50", "03-28 12:00", "04-05 00:10", "04-05 00:50"),
        "repeated": ("sun", "02:10", "02:50", "10-24 12:00", "10-25 00:10", "10-25 01:50"),
    }.items():
        hours = WeeklyHours(days=days.split(), start_time=start, end_time=end, time_zone="Europe/Berlin")
        assert hours.find_period(to_ms(now)) == tuple(map(to_ms, period)), case


def test_names_that_browsers_report_work_on_a_host_without_zone_files():
    code = """
from brokers.findings.silences.weekly_hours import WeeklyHours
from dashboard.core.time_zone import parse_time_zone
for name in ("Asia/Calcutta", "Europe/Kiev"):
    hours = WeeklyHours(days=["mon"], start_time="22:00", end_time="06:00", time_zone=name)
    print(parse_time_zone(name), hours.find_period(1767571200000)[0])
"""
    expected = f"Asia/Calcutta {to_ms('01-05 16:30')}\nEurope/Kiev {to_ms('01-05 20:00')}\n"
    assert run_python({"PYTHONTZPATH": ""}, "-c", code) == (0, expected)


def is_on_clock(hours: WeeklyHours, local: dt.datetime) -> bool:
    time = f"{local:%H:%M}"
    has_started = WEEKDAYS[local.weekday()] in hours.days and time >= hours.start_time
    if hours.start_time < hours.end_time:
        return has_started and time < hours.end_time
    return has_started or (WEEKDAYS[local.weekday() - 1] in hours.days and time < hours.end_time)


@given(st.sets(st.sampled_from(WEEKDAYS), min_size=1), TIMES, TIMES, st.sampled_from(list(CHANGES)))
def test_periods_match_the_clock_around_both_changes(days, start, end, zone):
    assume(len(days) < 7 or start != end)
    hours = WeeklyHours(days=list(days), start_time=start, end_time=end, time_zone=zone)
    for day in CHANGES[zone]:
        for step in range(-120, 120):
            now_ms = to_ms(f"{day} 00:00") + step * STEP_MS
            local = dt.datetime.fromtimestamp(now_ms / 1000, ZoneInfo(zone))
            start_ms, end_ms = hours.find_period(now_ms)
            assert end_ms > now_ms
            if is_on_clock(hours, local):
                assert start_ms <= now_ms
            elif local.replace(fold=0).utcoffset() == local.replace(fold=1).utcoffset():
                assert start_ms > now_ms
