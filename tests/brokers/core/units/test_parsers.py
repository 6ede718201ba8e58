"""What each parser accepts, and why it refuses the rest."""

import datetime as dt
import random
import re
from zoneinfo import ZoneInfo

import pytest

from brokers.core import clock
from brokers.core.units.durations import parse_duration_list
from brokers.core.units.patterns import explain_near_miss, explain_pattern_mistake
from brokers.core.units.quantities import parse_quantity, parse_whole_quantity
from brokers.core.units.times import parse_time_ms
from tests.support.cases import all_cases

BERLIN = ZoneInfo("Europe/Berlin")


@all_cases(
    "unit, expected, texts",
    [
        ("messages", 10_000, "10000|10,000|10\u2009000|10\u00a0000|10'000|10_000|10k|10 K|1e4|0.01M|10k msgs|+10000.0"),
        ("messages/s", 1200, "1200|1.2k/s|1,200 /s|72k/min|1200 messages per second"),
        ("messages/min", -60, "-60|−60/min|-1/s"),
        ("bytes", 5e9, "5 GB|5gb|5,000 MB|5e9|5 gigabytes"),
        ("MiB", 512, "512|512Mi|0.5 GiB|536,870,912 B"),
        ("kB/s", 2000, "2000|2 MB/s|2MB"),
        ("s", 7500, "7500|2 h 5 min|2h05m|125m|2 hrs and 5 mins|2:05:00|≥ 2 h 05 min|5m2h"),
        ("ms", 3_600_000, "3,600,000|1h|1 hr|60 Minutes"),
        ("min", 90, "90|1h30|1.5h"),
        ("ratio", 0.8, "0.8|.8|80%|80 %|80% of usual|0.8× usual|0.800"),
        ("%", 80, "80|80%|0.8x"),
    ],
)
def test_accepted_quantities(unit: str, expected: float, texts: str) -> None:
    assert {text: float(parse_quantity(text, unit)) for text in texts.split("|")} == dict.fromkeys(
        texts.split("|"), expected
    )


@all_cases(
    "unit, value, reason",
    [
        *((unit, "1,5", "such as 1.5") for unit in ("", "ms", "bytes", "/s", "ratio")),
        *((unit, "10.000", "Write 10000 or 10.") for unit in ("", "ms", "bytes", "/s")),
        *((unit, "20%", "can't be a percentage") for unit in ("", "s", "bytes", "/s")),
        *((unit, "1e999", "too large") for unit in ("", "s", "bytes", "/s", "ratio")),
        *(("", value, "Enter a") for value in ("NaN", "inf", float("nan"), "", None, True, [], "٤٨", "<1", "5 GB")),
        ("", "1.000.000", "Write 1000000"),
        ("", "1.234,5", "ambiguous"),
        ("", "0,500", "0.500"),
        ("", "1 5", "ambiguous"),
        ("", "5m", "write 5M"),
        ("", "9" * 5000, "at most 100 characters"),
        ("bytes", "5G", "5 GB or 5 GiB"),
        ("s", "5s 30s 5m", "several durations"),
        ("s", "1:30", "1h 30m or 1m 30s"),
        ("s", "1h30", "Give each number a unit"),
        ("s", "1h -5m", "Enter a duration"),
        ("days", "1 month", "30d"),
        ("ms", "1M", "ambiguous"),
        ("hours", "90m", "That is 1.5 hours"),
    ],
)
def test_refused_quantities(unit: str, value: object, reason: str) -> None:
    with pytest.raises(ValueError, match=re.escape(reason)):
        parse_whole_quantity(value, unit)


def test_retry_delays() -> None:
    for text in ("5s 30s 5m", "5s, 30s, 5m", "5s,30s,5m,", "5,30,300", "5 s; 30 s; 4m 60s"):
        assert parse_duration_list(text) == [5, 30, 300]
    assert parse_duration_list("1m 30s") == [90]
    for text in ("5s 1m 30s", "1,5", "1,5s", "1,000", "5 30 300", "30 300"):
        with pytest.raises(ValueError, match="ambiguous"):
            parse_duration_list(text)


def test_times() -> None:
    for value in (1795543200, 1795543200.0, "2026-11-24T18:00Z", "24 Nov 2026 19:00 +01:00", "20261124T180000Z"):
        assert parse_time_ms(value) == 1_795_543_200_000
    for text in ("2026-11-24 19:00", "Nov 24, 2026, 19:00 CET", "2026-11-24 at 18:00 UTC"):
        assert parse_time_ms(text, BERLIN) == 1_795_543_200_000
    for text, hours in (("now", 0), ("now-1h", -1), ("2 h ago", -2), ("in 1d", 24), ("now 1h", 1)):
        assert parse_time_ms(text) == pytest.approx(clock.now_ms() + hours * 3_600_000, abs=60_000)
    for value, zone, reason in (
        ("2026-11-24 18:00", None, "time zone is ambiguous"),
        ("2026-11-24 18:00 EST", BERLIN, "time zone is ambiguous"),
        ("03/04/2026", BERLIN, "day and month"),
        (1795543200000, None, "Write Unix seconds: 1795543200."),
        ("now-1M", None, "ambiguous"),
        ("9999-12-31", BERLIN, "between 1970 and 2199"),
    ):
        with pytest.raises(ValueError, match=reason):
            parse_time_ms(value, zone)


@all_cases(
    "pattern, advice",
    [
        (".*", 'Use "*".'),
        ("^x", 'Use "x*".'),
        (r"\.dlq$", 'Use "*.dlq".'),
        (r"^orders[.]\d+$", 'Use "orders.*".'),
        ("a|b", 'List "a", "b" separately.'),
        (r"^(a|b)\..+", 'List "a.*", "b.*" separately.'),
        ("a.*|b.*", 'List "a*", "b*" separately.'),
        ("{a,b}-*", 'List "a-*", "b-*" separately.'),
        ("{a,b}.*", 'List "a.*", "b.*" separately.'),
        ("a.*, b.*", 'List "a.*", "b.*" separately.'),
        ("orders.#", 'Use "orders.*".'),
        ("%2F", 'Use "/".'),
        ("^(?!amq).*", "Use * for any text"),
        ("(a|b)" * 50, "Use * for any text"),
        ("!amq.*", 'put "amq.*" under Except'),
        ("{a", "Write each pattern in full."),
    ],
)
def test_pattern_advice(pattern: str, advice: str) -> None:
    assert advice in explain_pattern_mistake(pattern)


def test_garbage_is_parsed_or_refused_with_an_error_message() -> None:
    rng = random.Random(57)
    pieces = [*"0159.,_ -+e:%/kMmsh<\\|([*)\x00²\ud800", "000", "now", "GB", "2026-11-24", "Nov", "Z", "e999"]
    parsers = [lambda text, unit=unit: parse_whole_quantity(text, unit) for unit in ("", "ms", "kB/s", "/s", "%")]
    errors = set()
    for _ in range(1500):
        text = "".join(rng.choices(pieces, k=rng.randint(0, 6)))
        for parse in (*parsers, parse_duration_list, explain_pattern_mistake, lambda text: parse_time_ms(text, dt.UTC)):
            try:
                parse(text)
            except ValueError as error:
                errors.add(str(error))
    assert [error for error in errors if not error.endswith(".")] == []


def test_valid_glob_gets_advice_only_if_it_would_help() -> None:
    assert not explain_pattern_mistake("billing.*")
    assert not explain_near_miss("billing.*", ["orders.new"])
    assert 'Use "order*"' in explain_near_miss("order.*", ["orders.new"])
    assert "case-sensitive" in explain_near_miss("Orders.*", ["orders.new"])


def test_printed_lower_bound_of_a_lag_is_accepted() -> None:
    assert parse_quantity("> 2 min", "s") == 120
