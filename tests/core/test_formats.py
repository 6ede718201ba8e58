"""Formatting of numbers and times, by example and by property."""

import datetime as dt
import math
import zoneinfo

from hypothesis import given
from hypothesis import strategies as st

from brokers.core.text import formats
from tests.support.cases import all_cases

BERLIN = zoneinfo.ZoneInfo("Europe/Berlin")
NIGHT_MS = int(dt.datetime(2026, 11, 23, 3, 8, 44, 500_000, BERLIN).timestamp() * 1000)
HOUR_MS = 3_600_000

figures = st.floats(min_value=0, max_value=1e15)
anything = st.floats()


def number(text: str) -> float:
    """Parse the number at the start of a formatted text."""
    return float(text.split(maxsplit=1)[0].replace(",", "").replace("−", "-").lstrip("<"))


@all_cases(
    ("value", "text", "exact"),
    [
        (0, "0", ""),
        (14, "14", ""),
        (32_949, "32,949", ""),
        (9_999_999, "9,999,999", ""),
        (10_000_000, "10.0 M", "10,000,000"),
        (12_345_678, "12.3 M", "12,345,678"),
        (412_038_117, "412 M", "412,038,117"),
        (1_204_000_000, "1,204 M", "1,204,000,000"),
        (-1_200, "−1,200", ""),
        (math.nan, "—", ""),
        (math.inf, "—", ""),
    ],
)
def test_large_counts_are_abbreviated(value: float, text: str, exact: str) -> None:
    assert formats.format_count(value) == text
    assert formats.format_exact_count(value) == exact


@all_cases(
    ("value", "rate", "change"),
    [
        (42.0817, "", ""),
        (9_999_999, "", ""),
        (52_301_877.4, "52,301,877", "+52,301,877"),
        (-52_301_877.4, "−52,301,877", "−52,301,877"),
        (math.nan, "", ""),
    ],
)
def test_exact_rates_are_not_abbreviated(value: float, rate: str, change: str) -> None:
    assert formats.format_exact_rate(value) == rate
    assert formats.format_unabbreviated_change(value) == change


@all_cases(
    ("value", "text"),
    [
        (0, "0"),
        (0.001, "<0.01"),
        (0.04, "0.04"),
        (0.4, "0.4"),
        (42.0817, "42.1"),
        (99.96, "100"),
        (118.4, "118"),
        (1_180.2, "1,180"),
        (52_300_000, "52.3 M"),
        (-3.25, "−3.2"),
        (math.nan, "—"),
    ],
)
def test_rates_have_three_significant_digits(value: float, text: str) -> None:
    assert formats.format_rate(value) == text


@all_cases(
    ("value", "text"),
    [
        (0, "0 s"),
        (0.02, "<0.1 s"),
        (3.24, "3.2 s"),
        (9.96, "10 s"),
        (794, "13 min 14 s"),
        (7_943, "2 h 12 min"),
        (35_999.4, "9 h 59 min"),
        (35_999.7, "10 h"),
        (147_600, "41 h"),
        (-2, "0 s"),
        (math.nan, "—"),
    ],
)
def test_lag_is_formatted_as_a_duration(value: float, text: str) -> None:
    assert formats.format_lag(value) == text


@all_cases(
    ("value", "text"),
    [
        (0, "0 s"),
        (59.9, "59 s"),
        (60, "1 min"),
        (431, "7 min 11 s"),
        (11_160, "3 h 06 min"),
        (7_200, "2 h"),
        (35_999, "9 h 59 min"),
        (68_400, "19 h"),
        (172_799, "47 h"),
        (172_800, "2 d"),
        (3_600_000, "41 d"),
        (-5, "0 s"),
        (math.nan, "—"),
    ],
)
def test_durations_use_readable_units(value: float, text: str) -> None:
    assert formats.format_duration(value) == text


@all_cases(
    ("value", "text"),
    [
        (0, "0 ms"),
        (0.0005, "<1 ms"),
        (0.0714, "71 ms"),
        (0.9994, "999 ms"),
        (0.9997, "1.0 s"),
        (1.24, "1.2 s"),
        (41.6, "42 s"),
        (61, "1 min 1 s"),
        (math.nan, "—"),
    ],
)
def test_short_durations_use_milliseconds(value: float, text: str) -> None:
    assert formats.format_elapsed_time(value) == text


@all_cases(
    ("value", "text", "exact"),
    [
        (0, "0 B", ""),
        (512, "512 B", ""),
        (1_023, "1,023 B", ""),
        (2_253, "2.2 KiB", "2,253 B"),
        (75_000_000, "72 MiB", "75,000,000 B"),
        (1_073_636_966, "1.0 GiB", "1,073,636,966 B"),
        (5e15, "4,547 TiB", "5,000,000,000,000,000 B"),
        (math.nan, "—", ""),
    ],
)
def test_sizes_use_binary_units(value: float, text: str, exact: str) -> None:
    assert formats.format_size(value) == text
    assert formats.format_exact_size(value) == exact


@all_cases(
    ("value", "text"),
    [
        (0, "0%"),
        (1 / 9000, "<0.1%"),
        (0.009, "0.9%"),
        (0.0996, "10%"),
        (0.61, "61%"),
        (0.997, "99.7%"),
        (0.99999, "99.9%"),
        (1, "100%"),
        (1.2, "120%"),
        (math.nan, "—"),
    ],
)
def test_percentages_never_round_to_0_or_100(value: float, text: str) -> None:
    assert formats.format_percent(value) == text


def test_date_is_omitted_for_today() -> None:
    assert formats.format_time_of_day(NIGHT_MS, BERLIN, NIGHT_MS + HOUR_MS) == "03:08"
    assert formats.format_time_with_seconds(NIGHT_MS, BERLIN, NIGHT_MS + HOUR_MS) == "03:08:44"


def test_times_on_other_days_include_the_date() -> None:
    assert formats.format_time_of_day(NIGHT_MS, BERLIN, NIGHT_MS + 24 * HOUR_MS) == "23 Nov 03:08"
    assert formats.format_time_with_seconds(NIGHT_MS, BERLIN, NIGHT_MS - 4 * HOUR_MS) == "23 Nov 03:08:44"
    assert formats.format_time_of_day(NIGHT_MS, BERLIN, NIGHT_MS + 50 * 24 * HOUR_MS) == "23 Nov 2026 03:08"


def test_current_date_depends_on_the_time_zone() -> None:
    utc = zoneinfo.ZoneInfo("UTC")
    # 23:30 UTC is past midnight in Berlin, so the two times share a day in Berlin but not in UTC.
    late = int(dt.datetime(2026, 11, 22, 23, 30, tzinfo=utc).timestamp() * 1000)
    assert formats.format_time_of_day(late, BERLIN, NIGHT_MS) == "00:30"
    assert formats.format_time_of_day(late, utc, NIGHT_MS) == "22 Nov 23:30"


def test_full_time_includes_the_utc_offset() -> None:
    assert formats.format_full_time(NIGHT_MS, BERLIN) == "2026-11-23 03:08:44 +01:00"


def test_missing_time_is_shown_as_a_dash() -> None:
    assert (
        formats.format_time_with_seconds(None) == formats.format_time_of_day(0) == formats.format_full_time(None) == "—"
    )


@given(anything)
def test_any_float_formats_as_a_number_or_dash(value: float) -> None:
    for text in (
        formats.format_count(value),
        formats.format_rate(value),
        formats.format_size(value),
        formats.format_lag(value),
    ):
        assert text == "—" if not math.isfinite(value) else math.isfinite(number(text))
        assert "-" not in text


@given(figures)
def test_nonzero_value_is_never_shown_as_zero(value: float) -> None:
    for text in (
        formats.format_rate(value),
        formats.format_percent(value),
        formats.format_lag(value),
        formats.format_elapsed_time(value),
    ):
        assert (text.split()[0].removesuffix("%") == "0") == (value == 0)


@given(figures)
def test_rounding_error_is_bounded(value: float) -> None:
    shown = number(formats.format_rate(value)) * (1e6 if value >= 1e7 else 1)
    assert math.isclose(shown, value, rel_tol=0.006, abs_tol=0.0501 if value >= 0.095 else 0.01)
    whole = round(value)
    assert math.isclose(number(formats.format_count(whole)) * (1e6 if whole >= 1e7 else 1), whole, rel_tol=0.006)


@given(st.floats(min_value=1, max_value=1e18))
def test_formatted_size_parses_back_to_its_value(value: float) -> None:
    figure, unit = formats.format_size(value).split()
    back = float(figure.replace(",", "")) * 1024 ** ("B", "KiB", "MiB", "GiB", "TiB").index(unit)
    assert math.isclose(back, value, rel_tol=0.051) or abs(back - value) <= 0.5


@given(figures, figures)
def test_formatting_preserves_numeric_order(one: float, other: float) -> None:
    less, more = sorted((one, other))
    if (less >= 1e7) == (more >= 1e7):
        assert number(formats.format_count(less)) <= number(formats.format_count(more))
    if more < 59 and less >= 0.05:
        assert number(formats.format_lag(less)) <= number(formats.format_lag(more))


@all_cases(
    ("name", "shown"),
    [("\u202eabc", "[U+202E]abc"), ("\u05d0\u05d1", "\u05d0\u05d1"), ("a\u2067b", "a\u2067b")],
)
def test_right_to_left_names_are_wrapped_in_unicode_isolates(name: str, shown: str) -> None:
    assert formats.isolate_bidi_text(name) == f"\u2068{shown}\u2069"


@all_cases("name", ["orders.eu", "\u00fcn\u00ef-\u30b3", "=cmd|' <b>", ""])
def test_ordinary_names_are_left_unchanged(name: str) -> None:
    assert formats.isolate_bidi_text(name) == name
