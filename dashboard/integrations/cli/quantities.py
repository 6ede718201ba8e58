"""Argument types for options with a unit, such as `--first 10k` and `--wait 5m`."""

from argparse import ArgumentTypeError
from collections.abc import Callable

from brokers.core.units.quantities import find_decimal_warning, parse_decimal_quantity, parse_whole_quantity
from dashboard.integrations.cli.output import print_to_stderr

_MOST = 10**9


def build_int_type(unit: str = "", *, positive: bool = False) -> Callable[[str], int]:
    def parse(text: str) -> int:
        try:
            number = parse_whole_quantity(text, unit)
        except ValueError as error:
            raise ArgumentTypeError(str(error)) from None
        if positive and not 0 < number <= _MOST:
            raise ArgumentTypeError(f"enter a whole number from 1 to {_MOST}")
        return number

    return parse


def build_float_type(unit: str) -> Callable[[str], float]:
    def parse(text: str) -> float:
        if warning := find_decimal_warning(text, unit):
            print_to_stderr(f"Warning: {warning}")
        try:
            return float(parse_decimal_quantity(text, unit))
        except ValueError as error:
            raise ArgumentTypeError(str(error)) from None

    return parse
