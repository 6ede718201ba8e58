"""Reads the number at the start of a quantity, such as `1,200.5` in `1,200.5 MiB`."""

import re
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from typing import Final

LARGEST: Final = 2**64
_LONGEST_TEXT: Final = 100
# Copied text can contain a typographic minus sign and invisible formatting characters.
_TYPOGRAPHY: Final = {0x2212: "-"} | dict.fromkeys((0x200B, 0x200E, 0x200F, 0x2060, 0x2068, 0x2069, 0xFEFF))
# Warren prints these marks before estimates, and before values that would round to 0 or 100%.
_ESTIMATE: Final = re.compile(r"\A(-?)(?:[~≈≥] ?|about |>(?=99(?:\.9)?%)|<(?=0\.01(?:/s)?\Z|(?:0\.)?1(?:%| m?s\Z)))")
_NUMBER: Final = re.compile(r"([+-]?)([.,]?[0-9](?:[.,_'’ ]?[0-9])*\.?)([eE][+-]?[0-9]{1,3}(?![0-9]))? ?")
_DIGITS: Final = re.compile(r"(?:[0-9_]*|[1-9][0-9]{0,2}([,'’ ])[0-9]{3}(?:\1[0-9]{3})*)(?:\.[0-9_]*)?")
_PERIOD_GROUPS: Final = re.compile(r"[1-9][0-9]{0,2}(?:\.[0-9]{3})+")


class NotANumberError(ValueError):
    """The input is not a quantity of the expected kind at all, as opposed to an ambiguous or inexact one."""


@dataclass(frozen=True, slots=True)
class Number:
    """A number, its digits as they were typed, and the text after it."""

    value: Fraction
    digits: str
    rest: str

    def reject_period_as_separator(self, *, is_divisible: bool) -> None:
        """Refuse `10.000`, which is ten thousand in much of the world.

        If fractions of the unit are common (`is_divisible`), `1.125` is a decimal, and only `1.500` is in doubt.
        """
        if _PERIOD_GROUPS.fullmatch(self.digits) and (not is_divisible or self.digits.endswith("0")):
            whole, decimal = self.digits.replace(".", ""), format_number(float(self.digits))
            raise ValueError(f"{self.digits} is ambiguous. Write {whole} or {decimal}.")


def normalize_text(value: object) -> str:
    """Return a typed value, or a number from JSON or YAML, as text with single plain spaces."""
    if isinstance(value, bool):
        raise NotANumberError("Enter a number, not yes, no, true or false.")
    if isinstance(value, float):
        return format_number(value)
    if isinstance(value, int):
        return str(check_magnitude(Fraction(value)))
    text = " ".join(value.translate(_TYPOGRAPHY).split()) if isinstance(value, str) else ""
    if len(text) > _LONGEST_TEXT:
        raise NotANumberError(f"Enter at most {_LONGEST_TEXT} characters.")
    return _ESTIMATE.sub(r"\1", text)


def read_number(text: str, expected: str) -> Number:
    """Read the number that normalized text starts with. `expected` is the error message if there is none."""
    match = _NUMBER.match(text)
    if match is None:
        raise NotANumberError(expected)
    sign, digits, exponent = match.groups("")
    if not _DIGITS.fullmatch(digits):
        raise ValueError(_explain_separators(digits))
    value = Fraction(Decimal(sign + re.sub(r"[^0-9.]", "", digits) + exponent))
    return Number(value, digits + exponent, text[match.end() :])


def _explain_separators(digits: str) -> str:
    if _PERIOD_GROUPS.fullmatch(digits):
        return f"A period marks decimals, not thousands. Write {digits.replace('.', '')}."
    if re.fullmatch(r"[0-9]*,[0-9]+", digits):
        return f"{digits} is ambiguous. Use a period for decimals, such as {digits.replace(',', '.')}."
    return f"{digits} is ambiguous. Write one number, such as 1234.5 or 1,234.5."


def check_magnitude(value: Fraction) -> Fraction:
    if abs(value) > LARGEST:
        raise ValueError("The number is too large. Enter one with at most 19 digits.")
    return value


def to_whole_number(value: Fraction) -> int:
    if value.denominator != 1:
        raise NotANumberError("Enter a whole number.")
    return int(value)


def format_number(value: float) -> str:
    """Format a number so that every parser reads it back exactly. `1.125` gets a fourth decimal, to be unambiguous."""
    text = repr(float(value)).removesuffix(".0")
    return f"{text}0" if _PERIOD_GROUPS.fullmatch(text.lstrip("-")) else text
