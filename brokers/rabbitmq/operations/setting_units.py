"""Converts typed queue arguments and policy values, such as a TTL of `1h`, to what RabbitMQ expects."""

import re
from typing import Any, Final

from brokers.core.units.quantities import parse_whole_quantity

# By policy key, which is a queue argument's name without `x-`.
SETTING_UNITS: Final = {
    **dict.fromkeys(("message-ttl", "expires", "consumer-timeout", "delayed-retry-min", "delayed-retry-max"), "ms"),
    **dict.fromkeys(
        ("max-length-bytes", "max-in-memory-bytes", "stream-max-segment-size-bytes", "stream-filter-size-bytes"),
        "bytes",
    ),
    **dict.fromkeys(("max-length", "max-in-memory-length", "ha-sync-batch-size"), "messages"),
    **dict.fromkeys(
        ("delivery-limit", "max-priority", "quorum-initial-group-size", "initial-cluster-size", "target-group-size"), ""
    ),
    "max-age": "seconds",
}
# RabbitMQ's own notation, in which M means months.
_MAX_AGE: Final = re.compile(r"[0-9]+[YMDhms]")
_AGE_SECONDS: Final = {"D": 86_400, "h": 3600, "m": 60, "s": 1}


def parse_settings(settings: dict[str, Any], *, prefix: str) -> dict[str, Any]:
    """Return the settings with text converted for each key that has a unit. Raises ValueError."""
    parsed = dict(settings)
    for key in SETTING_UNITS:
        if isinstance(text := settings.get(prefix + key), str):
            try:
                parsed[prefix + key] = parse_setting(key, text)
            except ValueError as error:
                raise ValueError(f"{prefix}{key}: {error}") from None
    return parsed


def parse_setting(key: str, text: str) -> int | str:
    """Parse the value of a key in SETTING_UNITS. Raises ValueError."""
    if key != "max-age":
        return parse_whole_quantity(text, SETTING_UNITS[key])
    if _MAX_AGE.fullmatch(text):
        return text
    if not text[-1:].isalpha() or re.search(r"M(?![A-Za-z])", text):
        raise ValueError("Enter an age with its unit, such as 7 days or 12h. For months, write 6M.")
    seconds = parse_whole_quantity(text, "seconds")
    return next(f"{seconds // span}{unit}" for unit, span in _AGE_SECONDS.items() if seconds % span == 0)
