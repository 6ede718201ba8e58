"""Parses sizes such as `5 GB`, `2.2 KiB` and `512Mi`."""

from fractions import Fraction
from typing import Final

from brokers.core.units.numbers import NotANumberError, check_magnitude, normalize_text, read_number

_PREFIXES: Final = ("kilo", "mega", "giga", "tera", "peta")
UNIT_BYTES: Final[dict[str, int]] = {"b": 1, "byte": 1, "bytes": 1} | {
    name: base**power
    for power, prefix in enumerate(_PREFIXES, 1)
    for base, names in (
        (1000, (f"{prefix[0]}b", f"{prefix}byte", f"{prefix}bytes")),
        (1024, (f"{prefix[0]}i", f"{prefix[0]}ib")),
    )
    for name in names
}
_EXPECTED: Final = "Enter a size, such as 500 MB, 5 GB or 512 MiB."


def parse_size(value: object, bare: str = "B") -> Fraction:
    """Parse a size into bytes."""
    number = read_number(normalize_text(value), _EXPECTED)
    unit = (number.rest or bare).lower()
    if unit.startswith("%"):
        raise ValueError(f"This value is a size, so it can't be a percentage. {_EXPECTED}")
    if f"{unit}i" in UNIT_BYTES:
        # Kubernetes reads 5G as decimal, and Docker as binary.
        start = f"{number.digits} {unit.upper()}"
        raise ValueError(f"{number.digits}{number.rest} is ambiguous. Write {start}B or {start}iB.")
    if unit not in UNIT_BYTES:
        raise NotANumberError(_EXPECTED)
    number.reject_period_as_separator(is_divisible=UNIT_BYTES[unit] > 1)
    return check_magnitude(number.value * UNIT_BYTES[unit])
