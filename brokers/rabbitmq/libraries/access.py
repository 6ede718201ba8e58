"""The values with which a library describes the permissions that its clients need."""

import re
from collections.abc import Set
from typing import Final, NamedTuple

ALL: Final = ("configure", "write", "read")
# Clients usually declare what they publish to.
PUBLISH: Final = ("configure", "write")
UUID: Final = "[0-9a-fA-F-]{36}"
_SPECIAL: Final = re.compile(r"[\\.^$*+?()\[\]{}|]")


class ClientTraits(NamedTuple):
    """What is known about one user's clients.

    - `products`: the AMQP clients, as their connections name them.
    - `consumed`: the queues that they read.
    - `queues`, `exchanges`: all that they use, including the exchanges that route to their queues.
    """

    products: Set[str]
    consumed: Set[str]
    queues: Set[str]
    exchanges: Set[str]


class LibraryNeed(NamedTuple):
    """Permissions on the names that an unanchored regex matches in full. `purpose` is shown to users."""

    pattern: str
    purpose: str
    permissions: tuple[str, ...] = ALL


def escape_name(name: str) -> str:
    """Return a regular expression that matches the name literally."""
    return _SPECIAL.sub(r"\\\g<0>", name)
