"""Recognizes the auto-generated parts of queue, exchange and connection names.

This lets similar names, such as those of temporary reply queues, share one database row.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from brokers.libraries import spring
from brokers.libraries.access import UUID, escape_name
from brokers.nul_characters import replace_nul_characters

_UUID: Final = "[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
_PREFIXES: Final = (r"^amq\.gen-", "^stomp-subscription-", *spring.GENERATED_NAME_PREFIXES)
_AFTER_PREFIX: Final = "|".join(f"(?<={prefix})" for prefix in _PREFIXES)
# Each group's name is a key of _REPLACEMENTS.
_GENERATED: Final = re.compile(
    rf"(?P<rest>(?:{_AFTER_PREFIX})[A-Za-z0-9_-]{{16,}}\Z)"
    rf"|(?P<uuid>{_UUID})"
    r"|(?P<hex>(?<![0-9a-zA-Z])[0-9a-fA-F]{16,}(?![0-9a-zA-Z]))"
    r"|(?P<number>[0-9]{10,})"
    r"|(?P<unreadable>\ufffd+)"
)
_REPLACEMENTS: Final = {
    "rest": "[A-Za-z0-9_-]+",
    "uuid": UUID,
    "hex": "[0-9a-fA-F]+",
    "number": "[0-9]+",
    "unreadable": ".+",
}
# Kubernetes builds pod suffixes from an alphabet without vowels.
_POD: Final = "(?:-[bcdfghjklmnpqrstvwxz2-9]{8,10})?-[bcdfghjklmnpqrstvwxz2-9]{5}(?![0-9a-zA-Z])"
_INSTANCE: Final = re.compile(
    rf"{_UUID}|{_POD}|(?<![0-9a-zA-Z])(?:(?=[a-f]*[0-9])[0-9a-f]{{6,}}|[0-9]+)(?![0-9a-zA-Z])"
)
_CLIENT_LENGTH: Final = 120
SEPARATOR: Final = "[._:/-]"
_SEPARATOR: Final = re.compile(SEPARATOR)
_POD_SUFFIX: Final = re.compile(_POD)


def list_name_prefixes(name: str) -> list[str]:
    """Return `a`, `a.b` and `a.b-c` for the name `a.b-c`."""
    return [*(name[: match.start()] for match in _SEPARATOR.finditer(name, 1)), name]


def remove_pod_suffix(name: str) -> str:
    """Replace the random part of a Kubernetes pod's name with `*`."""
    return _POD_SUFFIX.sub("-*", name)


@lru_cache(maxsize=4096)
def build_regex_for_generated_name(name: str, convert_rest: Callable[[str], str] = escape_name) -> str:
    """Return an unanchored regular expression for a generated name, or "" if the name is not generated."""
    parts, position = [], 0
    for match in _GENERATED.finditer(name):
        parts += [convert_rest(name[position : match.start()]), _REPLACEMENTS[match.lastgroup or ""]]
        position = match.end()
    return "".join([*parts, convert_rest(name[position:])]) if parts else ""


@lru_cache(maxsize=4096)
def normalize_client_name(connection_name: str) -> str:
    """Replace the parts of a connection name that vary between instances, such as process IDs, with `*`."""
    name = replace_nul_characters(connection_name[:_CLIENT_LENGTH])
    return _INSTANCE.sub(lambda match: "-*" if match[0].startswith("-") else "*", name)


def vary_generated_name(name: str) -> str:
    """Return another name of the same form."""
    shift = str.maketrans("0123456789abcdefABCDEF", "1234567890bcdefaBCDEFA")
    return _GENERATED.sub(lambda match: match[0].translate(shift), name)
