"""The permissions that a suggestion keeps, and the reasons that it shows for them."""

from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

# "expected" follows from the topology or the library. "unverified" is kept because Warren couldn't have seen its use.
Basis = Literal["observed", "expected", "unverified"]


class Reason(NamedTuple):
    basis: Basis
    text: str


class Need(NamedTuple):
    """Permissions on one name. If `pattern` is set, they apply to all that it matches, and `name` may be an example."""

    permissions: tuple[str, ...]
    reason: Reason
    name: str = ""
    pattern: str = ""


def list_name_needs(permissions: tuple[str, ...], reason: Reason, names: Iterable[str]) -> list[Need]:
    return [Need(permissions, reason, name) for name in names]


NAMESPACE: Final = Reason("observed", "The application’s namespace, including future retry and error queues")
EXCHANGE_NAMESPACE: Final = Reason("observed", "Exchanges that only this application publishes to")
GENERATED: Final = Reason("observed", "Names with a hostname or ID that changes with each instance")
CONSUMED: Final = Reason("observed", "Queues that the application reads")
PUBLISHED: Final = Reason("observed", "Exchanges that the application publishes to")
DECLARED: Final = Reason("observed", "Objects that the application declares or binds")
REFUSED: Final = Reason("observed", "The application was refused these under earlier permissions")

USERNAME: Final = Reason("expected", "Objects named after the user")
COMPANION: Final = Reason("expected", "Retry, error and other queues named after the application’s queues")
BINDING: Final = Reason("expected", "Redeclaring and binding the application’s queues at startup")
DEAD_LETTER: Final = Reason("expected", "Dead-letter and alternate routes of the application’s objects")
RETRY: Final = Reason("expected", "Republishing a failed message, or replying to a request")

UNCLAIMED: Final = Reason("unverified", "No application was seen reading these queues. They may be on an error path")
UNPUBLISHED: Final = Reason(
    "unverified",
    "No publisher was seen, but other applications may consume from these. They may be on an error path",
)
UNATTRIBUTED: Final = Reason("unverified", "Used by a client that Warren couldn’t identify")
REBINDING: Final = Reason("unverified", "The application may bind these at startup, which Warren couldn’t see")
TARGET: Final = Reason("unverified", "The application may declare these queues before sending to them")
PASSIVE: Final = Reason("unverified", "A publisher may check these queues with a passive declare")
