"""Converts a label's regular expression to globs that match exactly the same names.

Unlike `brokers.core.units.patterns.suggest_globs`, this never approximates.
"""

import re
from collections import deque
from typing import Final

from brokers.alerts.files.prometheus.promql import NotConvertibleError
from brokers.core.units.patterns import escape_glob

MOST_GLOBS: Final = 200
_PART: Final = re.compile(r"\.[*+]\??|\(\?:|\\.|\[\^?(?:\w-\w|[\w./])+-?\]|.", re.DOTALL)
_CLASSES: Final = {".": "?", ".*": "*", ".*?": "*", ".+": "?*", ".+?": "?*", r"\d": "[0-9]", r"\w": "[0-9A-Za-z_]"}


def convert_regex(expression: str) -> list[str]:
    """Return one glob for each alternative. Raises NotConvertibleError."""
    parts = deque(_PART.findall(expression))
    try:
        return list(dict.fromkeys(_read_alternatives(parts, is_outermost=True)))
    except ValueError as error:
        raise NotConvertibleError(f'No name pattern is equivalent to "{expression}", because of {error}.') from None


def _read_alternatives(parts: deque[str], *, is_outermost: bool = False) -> list[str]:
    finished: list[str] = []
    current = [""]
    while parts and (part := parts.popleft()) != ")":
        is_last = not parts or parts[0] == "|"
        if part == "|":
            finished, current = finished + current, [""]
        # Prometheus anchors both ends anyway.
        elif not (is_outermost and ((part == "^" and current == [""]) or (part == "$" and is_last))):
            endings = _read_alternatives(parts) if part in {"(", "(?:"} else [_convert_part(part)]
            if parts and parts[0] == "?":
                parts.popleft()
                endings.append("")
            current = [start + ending for start in current for ending in endings]
        if len(finished) + len(current) > MOST_GLOBS:
            raise ValueError(f"its more than {MOST_GLOBS} alternatives")
    return finished + current


def _convert_part(part: str) -> str:
    if part in _CLASSES:
        return _CLASSES[part]
    if part in "*+?{[^$\\" or (part[0] == "\\" and part[1].isalnum()):
        raise ValueError(f'"{part}"')
    return part.replace("[^", "[!") if part[0] == "[" else escape_glob(part[-1])
