"""Parses and formats durations such as `90s`, `1 hr`, `2 h 05 min` and `7d`."""

import re
from fractions import Fraction
from itertools import pairwise
from typing import Final, NamedTuple

from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS, WEEK_MS
from brokers.core.units.numbers import NotANumberError, check_magnitude, normalize_text, read_number

UNIT_SECONDS: Final = {
    name: Fraction(milliseconds, 1000)
    for milliseconds, names in (
        (1, "ms msec msecs millis millisecond milliseconds"),
        (1000, "s sec secs second seconds"),
        (MINUTE_MS, "m min mins minute minutes"),
        (HOUR_MS, "h hr hrs hour hours"),
        (DAY_MS, "d day days"),
        (WEEK_MS, "w wk wks week weeks"),
        (365 * DAY_MS, "y yr yrs year years"),
    )
    for name in names.split()
}
LONGEST_S: Final = 366 * 86_400
_UNIT: Final = re.compile(r"(?:-(?=[a-z]))?([A-Za-z]*)(?: and | ?)")
_CLOCK: Final = re.compile(r"([0-9]+):([0-5]?[0-9])(?::([0-5]?[0-9](?:\.[0-9]+)?))?")
_EXPECTED: Final = "Enter a duration such as 90s, 5m, 2h or 7d."


class _Part(NamedTuple):
    seconds: Fraction
    unit_seconds: Fraction


def parse_duration(value: object, bare: str = "s") -> Fraction:
    """Parse a duration into seconds. The caller checks the range, including the sign."""
    text = normalize_text(value).removeprefix("> ")  # Warren prints a lower bound for lag this way.
    parts = _read_parts(text, bare)
    if " " in text and any(left.unit_seconds <= right.unit_seconds for left, right in pairwise(parts)):
        raise ValueError(
            f"{text} looks like several durations. Write one, with its largest unit first, such as 5m 30s."
        )
    seconds = sum((part.seconds for part in parts), Fraction())
    return check_magnitude(-seconds if text.startswith("-") else seconds)


def parse_duration_seconds(value: object, bare: str = "s") -> float:
    """Parse a waiting time of up to 366 days. Blank text is 0."""
    seconds = 0 if isinstance(value, str) and not value.strip() else parse_duration(value, bare)
    if not 0 <= seconds <= LONGEST_S:
        raise ValueError("The duration must be between 0 and 366 days.")
    return float(seconds)


def parse_duration_list(text: str) -> list[float]:
    """Parse waiting times into seconds. Commas separate them, and so do spaces if that is the only possible reading."""
    if match := re.search(r"(?<![0-9])([0-9]+),([0-9]+ ?[A-Za-z]+|0[0-9]+)|\A[0-9]+,[0-9]\Z", text.strip()):
        raise ValueError(
            f"{match[0]:.40} is ambiguous. Use a period for decimals, and give each duration a unit, such as 1.5s, 30s."
        )
    seconds = []
    for item in filter(None, map(normalize_text, re.split(r"[,;]", text))):
        if re.search(r"[0-9] [0-9]", item):
            raise ValueError(f"{item} is ambiguous. Separate the durations with commas, such as 5s, 30s, 5m.")
        parts = _read_parts(item, "s")
        descends = {left.unit_seconds > right.unit_seconds for left, right in pairwise(parts)}
        if False not in descends or item.startswith("-"):
            seconds.append(parse_duration_seconds(item))
        elif True in descends or " " not in item:
            raise ValueError(f"{item} is ambiguous. Separate the durations with commas, such as 5s, 1m 30s, 5m.")
        else:
            seconds += [parse_duration_seconds(float(part.seconds)) for part in parts]
    return seconds


def _read_parts(text: str, bare: str) -> list[_Part]:
    if clock := _CLOCK.fullmatch(text):
        if clock[3] is None:
            raise ValueError(f"{text} is ambiguous. Write {clock[1]}h {clock[2]}m or {clock[1]}m {clock[2]}s.")
        text = "{}h{}m{}s".format(*clock.groups())
    parts: list[_Part] = []
    while text or not parts:
        number = read_number(text, _EXPECTED)
        unit = _UNIT.match(number.rest)
        if unit is None or (parts and text[0] in "+-"):
            raise NotANumberError(_EXPECTED)
        text, unit_seconds = number.rest[unit.end() :], _get_unit_seconds(unit[1], bare)
        if text.startswith("%"):
            raise ValueError(f"This value is a duration, so it can't be a percentage. {_EXPECTED}")
        # A field in minutes reads `1h30`, but in seconds, the 30 could be either unit.
        if not unit[1] and (text or (parts and parts[-1].unit_seconds != 60 * unit_seconds)):
            raise NotANumberError(_EXPECTED if text else "Give each number a unit, such as 1h 30m.")
        if unit_seconds < 1:
            number.reject_period_as_separator(is_divisible=False)
        parts.append(_Part(check_magnitude(abs(number.value) * unit_seconds), unit_seconds))
    return parts


def _get_unit_seconds(unit: str, bare: str) -> Fraction:
    if unit == "M":
        raise ValueError("M is ambiguous. Write min for minutes, or 30d for a month.")
    if unit.lower() in {"mo", "month", "months"}:
        raise ValueError("Months differ in length. Write a number of days, such as 30d.")
    if unit and unit.lower() not in UNIT_SECONDS:
        raise NotANumberError(_EXPECTED)
    return UNIT_SECONDS[unit.lower() or bare]


def format_rule_duration(milliseconds: int) -> str:
    """Format a duration compactly and exactly, such as `5m`, `1h30m` or `0s`."""
    left, text = milliseconds, ""
    for unit in "dhm":
        count, left = divmod(left, int(UNIT_SECONDS[unit] * 1000))
        text += f"{count}{unit}" if count else ""
    return f"{text}{left / 1000:g}s" if left or not text else text
