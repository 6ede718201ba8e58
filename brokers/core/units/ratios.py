"""Parses ratios such as `80%`, `0.8` and `3× usual`."""

import re
from fractions import Fraction
from typing import Final

from brokers.core.units.numbers import NotANumberError, check_magnitude, normalize_text, read_number

_SUFFIX: Final = re.compile(r"(?:(?P<percent>%|percent)|[x×]|times)(?: (?:of )?usual)?", re.IGNORECASE)
_EXPECTED: Final = "Enter a percentage such as 80%, or a multiple such as 3x."


def parse_ratio(value: object, bare: str = "x") -> Fraction:
    """Parse a ratio, in which 1 is 100%."""
    number = read_number(normalize_text(value), _EXPECTED)
    suffix = _SUFFIX.fullmatch(number.rest or bare)
    if suffix is None:
        raise NotANumberError(_EXPECTED)
    return check_magnitude(number.value / (100 if suffix["percent"] else 1))
