"""Decides how far an expected fault may grow, and describes its level."""

import math

from brokers.core.text import formats

WAITING = "messages waiting"
# A few messages more or less are chance, even if they double the level.
_MESSAGE_MARGIN = 5
# Among this few consumers or links, each one that fails is news.
_FEW = 10


def suggest_upper_level(level: float | None, unit: str) -> float | None:
    """Return the level above which a fault is clearly worse: about twice as high."""
    if level is None or not math.isfinite(level):
        return None
    upper = level + abs(level)
    if unit.startswith("%"):
        # A large share can't double.
        return float(math.ceil(max(level, min(upper, (level + 100) / 2))))
    if "message" in unit or " per " in unit:
        upper = max(upper, level + _MESSAGE_MARGIN)
    elif level < _FEW:
        return float(level)
    return float(f"{upper:.2g}")


def format_level(level: float, unit: str) -> str:
    """Return text such as `20 messages dropped per minute` or `30% of attempts`."""
    number = formats.format_count(level) if level >= 10 else formats.format_rate(level).removesuffix(".0")
    return f"{number}{unit}" if unit.startswith("%") else f"{number} {unit}".rstrip()
