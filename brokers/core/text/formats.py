"""Formats numbers and times for display.

NaN and infinity are treated as unknown and shown as `—`. Each `format_exact_*` function returns the unrounded value for
a tooltip, or "" if the normal format already shows it in full.
"""

import datetime as dt
import math
import unicodedata
from functools import lru_cache

from django.utils import timezone

from brokers.core import clock
from brokers.core.units.plurals import pluralize

UNKNOWN = "—"

# Bidirectional embeddings and overrides. Isolates are safe, because they affect only their own content.
_TURNERS = {point: f"[U+{point:04X}]" for point in range(0x202A, 0x202F)}
# Names with characters of these bidirectional classes are wrapped in a first strong isolate.
_TURNING = frozenset({"R", "AL", "AN", "LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"})

_MINUTE = 60
_HOUR = 3600
_DAY = 86_400


def format_count(value: float) -> str:
    """Format a count with thousands separators: `32,949`. Counts of 10 million or more are abbreviated: `12.3 M`."""
    if not math.isfinite(value):
        return UNKNOWN
    if abs(value) >= 1e7:
        return f"{_format_with_decimal_below_100(value / 1e6)} M"
    return _replace_hyphen_with_minus(f"{round(value):,}")


def format_queue_count(number: int) -> str:
    """Return `1 queue` or `10,000 queues`."""
    return f"{format_count(number)} {pluralize('queue', number)}"


def format_exact_count(value: float) -> str:
    """Return the full number, such as `412,038,117`, if `format_count` abbreviates it, or else ""."""
    return _replace_hyphen_with_minus(f"{round(value):,}") if math.isfinite(value) and abs(value) >= 1e7 else ""


def format_rate(value: float) -> str:
    """Format a rate without its unit: `<0.01`, `0.04`, `0.4`, `42.1`, `1,180`."""
    if not math.isfinite(value):
        return UNKNOWN
    magnitude = abs(value)
    if magnitude == 0:
        return "0"
    if magnitude >= 1e7:
        return format_count(value)
    if magnitude < 0.01:
        return "<0.01"
    return _replace_hyphen_with_minus(f"{value:.2f}") if magnitude < 0.095 else _format_with_decimal_below_100(value)


def format_per_second(value: float) -> str:
    """Format a rate with its unit: `4.6/s`."""
    return f"{format_rate(value)}/s" if math.isfinite(value) else UNKNOWN


def format_exact_rate(value: float) -> str:
    """Return the full number, such as `52,301,877`, if `format_rate` abbreviates it, or else ""."""
    return format_exact_count(value)


def format_percent(share: float) -> str:
    """Format a fraction as a percentage, such as `61%` or `0.9%`. A value is never rounded to `0%` or up to `100%`."""
    if not math.isfinite(share):
        return UNKNOWN
    hundredths = share * 100
    if share == 0:
        return "0%"
    # A small round number, such as a threshold of 0.05%, would be changed too much by rounding.
    if 0 < hundredths < 5 and math.isclose(hundredths, exact := round(hundredths, 4)) and exact != round(exact, 1):
        return f"{exact:g}%"
    if 0 < hundredths < 0.05:
        return "<0.1%"
    if hundredths < 9.95:
        return _replace_hyphen_with_minus(f"{hundredths:.1f}%")
    if 99.5 <= hundredths < 100:
        return f"{min(hundredths, 99.9):.1f}%"
    return f"{hundredths:,.0f}%"


def format_size(value: float) -> str:
    """Format a size in bytes: `512 B`, `2.2 KiB`, `72 MiB`, `1.5 TiB`."""
    if not math.isfinite(value):
        return UNKNOWN
    left = value
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        # A value that would round to 1,024 is shown in the next unit.
        if abs(left) < 1023.5 or unit == "TiB":
            number = _replace_hyphen_with_minus(f"{left:,.0f}") if unit == "B" else _format_with_decimal_below_10(left)
            return f"{number} {unit}"
        left /= 1024
    raise AssertionError  # the loop always returns at the last unit


def format_exact_size(value: float) -> str:
    """Return the size in bytes, such as `2,253 B`, if `format_size` rounds it, or else ""."""
    return _replace_hyphen_with_minus(f"{value:,.0f} B") if math.isfinite(value) and abs(value) >= 1023.5 else ""


def format_lag(seconds_behind: float) -> str:
    """Format consumer lag: `3.2 s`, `42 s`, `13 min 14 s`, `2 h 12 min`."""
    if not math.isfinite(seconds_behind):
        return UNKNOWN
    behind = max(0.0, seconds_behind)
    if behind == 0:
        return "0 s"
    if behind < 0.05:
        return "<0.1 s"
    if behind < 9.95:
        return f"{behind:.1f} s"
    return format_duration(round(behind))


def format_drain_time(seconds_left: float) -> str:
    """Format the time until a queue is empty: `7 min 11 s`, `never` for infinity, or `empty` for zero."""
    if math.isnan(seconds_left):
        return UNKNOWN
    if math.isinf(seconds_left):
        return "never"
    if seconds_left == 0:
        return "empty"
    return "<1 s" if seconds_left < 1 else format_duration(seconds_left)


def format_signed_change(value: float) -> str:
    """Format a change with its sign: `+1,204`, `−34`, `+0.4`. Changes below 0.05 are shown as `0`."""
    if not math.isfinite(value):
        return UNKNOWN
    if abs(value) < 0.05:
        return "0"
    text = f"{abs(value):.1f}" if abs(value) < 9.95 else format_count(abs(value))
    return f"{'+' if value > 0 else '−'}{text}"


def format_unabbreviated_change(value: float) -> str:
    """Return the full change, such as `+12,345,678`, if `format_signed_change` abbreviates it, or else ""."""
    digits = format_exact_count(abs(value))
    return f"{'+' if value > 0 else '−'}{digits}" if digits else ""


def format_duration(seconds_long: float) -> str:
    """Format a duration, rounding down: `12 s`, `7 min 11 s`, `3 h 06 min`, `19 h`, `41 d`."""
    if not math.isfinite(seconds_long):
        return UNKNOWN
    span_s = max(0, int(seconds_long))
    if span_s < _MINUTE:
        return f"{span_s} s"
    if span_s < _HOUR:
        return f"{span_s // _MINUTE} min {span_s % _MINUTE} s" if span_s % _MINUTE else f"{span_s // _MINUTE} min"
    if span_s < 10 * _HOUR:
        minutes = span_s % _HOUR // _MINUTE
        return f"{span_s // _HOUR} h {minutes:02} min" if minutes else f"{span_s // _HOUR} h"
    return f"{span_s // _HOUR} h" if span_s < 2 * _DAY else f"{span_s // _DAY:,} d"


def format_elapsed_time(value: float) -> str:
    """Format a number of seconds in a suitable unit: `<1 ms`, `71 ms`, `1.2 s`, `42 s`, `7 min 11 s`."""
    if not math.isfinite(value):
        return UNKNOWN
    if value < 0.001:
        return "0 ms" if value <= 0 else "<1 ms"
    if value < 0.9995:
        return f"{value * 1000:.0f} ms"
    if value < 59.5:
        return f"{value:.1f} s" if value < 9.95 else f"{value:.0f} s"
    return format_duration(value)


def to_datetime(at_ms: int | None, zone: dt.tzinfo) -> dt.datetime | None:
    """Convert Unix milliseconds to a datetime in the given zone. Return None if the time is unknown."""
    return dt.datetime.fromtimestamp(at_ms / 1000, zone) if at_ms else None


def format_time_with_seconds(at_ms: int | None, zone: dt.tzinfo | None = None, now_ms: int | None = None) -> str:
    """Format a Unix time in milliseconds as `03:08:44`, or as `23 Nov 03:08:44` if it is not today.

    If `at_ms` is None or 0, the time is shown as unknown. `zone` defaults to the active time zone.
    """
    return _format_time(at_ms, zone, now_ms, "%H:%M:%S")


def format_time_of_day(at_ms: int | None, zone: dt.tzinfo | None = None, now_ms: int | None = None) -> str:
    """Format a time as `03:08`, with the date if it is not today: `23 Nov 03:08`, `23 Nov 2025 03:08`."""
    return _format_time(at_ms, zone, now_ms, "%H:%M")


def format_full_time(at_ms: int | None, zone: dt.tzinfo | None = None) -> str:
    """Format a complete timestamp for a tooltip: `2026-11-23 03:08:44 +01:00`."""
    if not at_ms:
        return UNKNOWN
    return _format_full_time(at_ms, zone or timezone.get_current_timezone())


@lru_cache(maxsize=256)
def _format_full_time(at_ms: int, zone: dt.tzinfo) -> str:
    at = dt.datetime.fromtimestamp(at_ms / 1000, zone)
    return f"{at:%Y-%m-%d %H:%M:%S} {at.isoformat()[-6:]}"


def escape_bidi_controls(text: str) -> str:
    """Show bidirectional controls as code points, because they can make `gpj.exe` look like `exe.jpg`."""
    return text if text.isascii() else text.translate(_TURNERS)


def format_display_name(name: str) -> str:
    """Return a name for display. A name with only invisible characters is shown as Unicode code points."""
    if any(unicodedata.category(letter)[0] in "LMNPS" for letter in name):
        return escape_bidi_controls(name)
    points = " ".join(f"U+{ord(letter):04X}" for letter in name[:12])
    return f"{points} …" if len(name) > 12 else points or "(no name)"


def isolate_bidi_text(name: str) -> str:
    """Wrap a right-to-left name in Unicode isolates, so that it can't reorder the surrounding sentence."""
    turns = not name.isascii() and any(unicodedata.bidirectional(letter) in _TURNING for letter in name)
    return f"\u2068{escape_bidi_controls(name)}\u2069" if turns else name


def _format_time(at_ms: int | None, zone: dt.tzinfo | None, now_ms: int | None, shape: str) -> str:
    if not at_ms:
        return UNKNOWN
    zone = zone or timezone.get_current_timezone()
    at = dt.datetime.fromtimestamp(at_ms / 1000, zone)
    now = dt.datetime.fromtimestamp(now_ms / 1000, zone) if now_ms is not None else clock.now().astimezone(zone)
    if at.date() == now.date():
        return f"{at:{shape}}"
    year = "" if at.year == now.year else f" {at.year}"
    return f"{at.day} {at:%b}{year} {at:{shape}}"


def _format_with_decimal_below_10(value: float) -> str:
    return _replace_hyphen_with_minus(f"{value:.1f}" if abs(value) < 9.95 else f"{value:,.0f}")


def _format_with_decimal_below_100(value: float) -> str:
    return _replace_hyphen_with_minus(f"{value:.1f}" if abs(value) < 99.95 else f"{value:,.0f}")


def _replace_hyphen_with_minus(text: str) -> str:
    """Replace the hyphen with a Unicode minus sign, which is as wide as a plus sign."""
    return text.replace("-", "−", 1)
