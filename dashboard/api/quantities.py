"""Lets a numeric API field also accept text with a unit, such as `10k` or `5m`."""

from __future__ import annotations

from typing import Annotated

from pydantic import BeforeValidator

from brokers.units.quantities import parse_quantity, parse_whole_quantity


def accept_text(unit: str = "", *, whole: bool = True) -> BeforeValidator:
    """Return a validator that converts text to a number of `unit`. JSON numbers are left to the field's own rules."""

    def convert(value: object) -> object:
        if not isinstance(value, str):
            return value
        return parse_whole_quantity(value, unit) if whole else float(parse_quantity(value, unit))

    return BeforeValidator(convert)


Count = Annotated[int, accept_text()]
Hours = Annotated[int, accept_text("hours")]
Days = Annotated[int, accept_text("days")]
