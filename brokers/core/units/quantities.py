"""Chooses the parser for a field or a metric by the name of its unit."""

import re
from fractions import Fraction

from brokers.core.units.counts import parse_count, parse_rate
from brokers.core.units.durations import UNIT_SECONDS, parse_duration
from brokers.core.units.numbers import check_magnitude, format_number, normalize_text, to_whole_number
from brokers.core.units.ratios import parse_ratio
from brokers.core.units.sizes import UNIT_BYTES, parse_size


def parse_quantity(value: object, unit: str) -> Fraction:
    """Parse a value and return it in `unit`, which is also the unit of a bare number.

    `unit` is a unit of time (`ms`, `days`), size (`bytes`, `MiB`, `kB/s`), rate (`messages/s`, `/min`) or ratio
    (`ratio`, `%`, `×`). Any other unit is a count.
    """
    if unit in UNIT_SECONDS:
        return check_magnitude(parse_duration(value, unit) / UNIT_SECONDS[unit])
    if size := _get_size_unit(unit):
        return parse_size(normalize_text(value).removesuffix(unit[len(size) :]), size) / UNIT_BYTES[size]
    if "/" in unit:
        return parse_rate(value, unit.partition("/")[2])
    if unit.startswith("%"):
        return parse_ratio(value, "%") * 100
    return parse_ratio(value) if unit.startswith(("ratio", "×")) else parse_count(value)


def find_decimal_warning(value: object, unit: str) -> str:
    """Return a warning for a bare decimal such as `2.500` if `parse_quantity` refuses it as ambiguous, or else "".

    Programs format numbers this way, so fields that they fill with fractions accept it as a decimal.
    """
    if isinstance(value, str) and re.fullmatch(r"[+-]?[0-9]{1,3}\.[0-9]{3}", text := value.strip()):
        try:
            parse_quantity(text, unit)
        except ValueError:
            decimal, whole = format_number(float(text)), text.replace(".", "")
            return f"{text} is read as a decimal. Write {decimal} to confirm that, or {whole} for thousands."
    return ""


def parse_decimal_quantity(value: object, unit: str) -> Fraction:
    """Parse a value like `parse_quantity`, but accept `2.500`. The caller must show `find_decimal_warning`."""
    return Fraction(str(value)) if find_decimal_warning(value, unit) else parse_quantity(value, unit)


def parse_whole_quantity(value: object, unit: str = "") -> int:
    """Parse a value into a whole number of `unit`.

    A size is rounded by up to 5%, because `2.2 KiB` is not a whole number of bytes, nor `10 MB` of MiB.
    """
    number = parse_quantity(value, unit)
    is_converted = normalize_text(value)[-1].isalpha()
    if is_converted and _get_size_unit(unit) and abs(number - round(number)) * 20 < abs(number):
        return round(number)
    if is_converted and unit and number.denominator != 1:
        raise ValueError(f"That is {format_number(round(float(number), 4))} {unit}. Enter a whole number of {unit}.")
    return to_whole_number(number)


def _get_size_unit(unit: str) -> str:
    size = unit.removesuffix("/s").lower()
    return size if size in UNIT_BYTES else ""
