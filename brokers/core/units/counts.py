"""Parses counts such as `10,000` and `1.2k`, and rates such as `50/s`."""

import re
from fractions import Fraction
from typing import Final

from brokers.core.units.durations import UNIT_SECONDS
from brokers.core.units.numbers import NotANumberError, check_magnitude, normalize_text, read_number, to_whole_number

_MULTIPLES: Final = {"": 1, "k": 10**3, "thousand": 10**3, "m": 10**6, "million": 10**6, "g": 10**9, "billion": 10**9}
_SUFFIX: Final = re.compile(
    rf"({'|'.join(_MULTIPLES)}) ?"
    r"(?:(?:message|msg|queue|consumer|connection|channel|exchange|node|vhost)s?(?: ready)?)?",
    re.IGNORECASE | re.ASCII,
)
_PER: Final = re.compile(r"(.*?)(?: ?/ ?| per )([a-z]+)", re.IGNORECASE)
_COUNT: Final = "Enter a number, such as 500, 10,000 or 10k."
_RATE: Final = "Enter a rate, such as 50/s, 1.2k/s or 300/min."


def parse_count(value: object) -> Fraction:
    """Parse a count, which may be fractional, as an average or a threshold is."""
    return _parse_multiple(normalize_text(value), _COUNT, is_divisible=False)


def parse_whole_count(value: object) -> int:
    return to_whole_number(parse_count(value))


def parse_rate(value: object, bare: str = "s") -> Fraction:
    """Parse a rate, and return it per `bare`."""
    text, period = normalize_text(value), bare
    if match := _PER.fullmatch(text):
        text, period = match[1], match[2].lower()
    if period not in UNIT_SECONDS:
        raise NotANumberError(_RATE)
    return check_magnitude(_parse_multiple(text, _RATE, is_divisible=True) * UNIT_SECONDS[bare] / UNIT_SECONDS[period])


def _parse_multiple(text: str, expected: str, *, is_divisible: bool) -> Fraction:
    number = read_number(text, expected)
    if number.rest.startswith("%"):
        raise ValueError(f"This value is not a ratio, so it can't be a percentage. {expected}")
    suffix = _SUFFIX.fullmatch(number.rest)
    if suffix is None:
        raise NotANumberError(expected)
    if suffix[1] == "m":
        raise ValueError(
            f"{number.digits}m is ambiguous, because m means minutes. For millions, write {number.digits}M."
        )
    number.reject_period_as_separator(is_divisible=is_divisible or bool(suffix[1]))
    return check_magnitude(number.value * _MULTIPLES[suffix[1].lower()])
