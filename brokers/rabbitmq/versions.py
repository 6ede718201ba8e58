"""Parses RabbitMQ and Erlang versions."""

import re
from functools import lru_cache
from typing import Final

# Commercial builds can have a prefix, as in "tanzu+rabbitmq.v4.3.6".
_VERSION: Final = re.compile(r"(?:[a-z-]+\+rabbitmq\.v)?(\d{1,9})(?:\.(\d{1,9}))?(?:\.(\d{1,9}))?")


@lru_cache(maxsize=256)
def parse_version_numbers(version: str) -> tuple[int, ...]:
    """Return (4, 3, 0) for "4.3.0-rc.1", or () if the version is unknown."""
    match = _VERSION.match(version)
    return tuple(int(part) for part in match.groups() if part is not None) if match else ()


def parse_major_minor_version(version: str) -> tuple[int, ...]:
    """Return (4, 3) for "4.3.6", or () if either number is unknown."""
    numbers = parse_version_numbers(version)
    return numbers[:2] if len(numbers) > 1 else ()


def parse_version_or_newest(version: str) -> tuple[int, ...]:
    """Like `parse_version_numbers`, but an unknown version compares as newer than any real one."""
    return parse_version_numbers(version) or (99,)
