"""Times in API requests. A request has no time zone, so a time of day needs a UTC offset."""

from typing import Annotated

from pydantic import BeforeValidator

from brokers.core.units.times import parse_time_ms
from dashboard.core.api.errors import ProblemError

FORMATS = "RFC 3339, Unix seconds or a relative time such as `now-1h`"


def _convert_number_to_text(value: object) -> object:
    return str(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


# A time in a request body, in which Unix seconds can be a JSON number.
SentTime = Annotated[str, BeforeValidator(_convert_number_to_text, json_schema_input_type=str | float)]


def parse_timestamp_field(field: str, text: str) -> int | None:
    """Parse a field's timestamp into Unix milliseconds, or None if empty. Raises ProblemError (422)."""
    try:
        return parse_time_ms(text) if text else None
    except ValueError as error:
        raise ProblemError(422, errors={field: str(error)}) from error
