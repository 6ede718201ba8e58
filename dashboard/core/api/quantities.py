"""Lets a numeric API field also accept text with a unit, such as `10k` or `5m`."""

from functools import partial
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator

from brokers.core.units.quantities import parse_decimal_quantity, parse_whole_quantity
from brokers.rabbitmq.operations.operation import Field, FieldKind
from brokers.rabbitmq.operations.setting_units import parse_settings


def accept_text(unit: str = "", *, whole: bool = True) -> BeforeValidator:
    """Return a validator that converts text to a number of `unit`. JSON numbers are left to the field's own rules.

    Unless `whole` is true, text such as `2.500` is a decimal. For a rate, the view must return `find_decimal_warning`.
    """

    def convert(value: object) -> object:
        if not isinstance(value, str):
            return value
        return parse_whole_quantity(value, unit) if whole else float(parse_decimal_quantity(value, unit))

    return BeforeValidator(convert)


def accept_text_in_operation(kind: Any, field: Field) -> Any:
    """Return the type of an operation's field, extended to accept units in numbers, queue arguments and policies."""
    if field.settings_prefix is not None:
        return Annotated[kind, AfterValidator(partial(parse_settings, prefix=field.settings_prefix))]
    return Annotated[kind, accept_text(field.unit)] if field.kind is FieldKind.NUMBER else kind


Count = Annotated[int, accept_text()]
Hours = Annotated[int, accept_text("hours")]
Days = Annotated[int, accept_text("days")]
