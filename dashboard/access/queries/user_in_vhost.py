"""Lists the queues and exchanges on which a user has permissions, within one vhost."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from brokers.access.analysis.index import PermissionIndex, natural_sort_key
from brokers.access.analysis.levels import PERMISSIONS, list_matching_built_in_exchanges
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow

SHOWN: Final = 500
_GOOD_FOR: Final = {
    ("queue", "configure"): "declare, delete",
    ("queue", "write"): "bind",
    ("queue", "read"): "consume, get, purge",
    ("exchange", "configure"): "declare, delete",
    ("exchange", "write"): "publish",
    ("exchange", "read"): "bind queues",
}
_GOOD_FOR_STREAMS: Final = {("queue", "read"): "consume"}


@dataclass(frozen=True, slots=True)
class PermittedObject:
    """A queue or exchange, and a user's permissions on it. `name` is empty for the default exchange."""

    kind: str
    name: str
    permissions: tuple[str, ...]
    is_stream: bool = False

    @property
    def permission_badges(self) -> list[tuple[str, bool]]:
        """The letters C, W and R (configure, write, read), each paired with whether the user has that permission."""
        return [(permission[0].upper(), permission in self.permissions) for permission in PERMISSIONS]

    @property
    def allowed_operations(self) -> str:
        """A comma-separated list. RabbitMQ forbids declaring and deleting `amq.*` exchanges, so neither is listed."""
        fixed = self.kind == "exchange" and self.name.startswith("amq.")
        useful = [permission for permission in self.permissions if not (fixed and permission == "configure")]
        operations = (_GOOD_FOR | _GOOD_FOR_STREAMS) if self.is_stream else _GOOD_FOR
        return ", ".join(operations[self.kind, permission] for permission in useful)


@dataclass(frozen=True, slots=True)
class PermittedObjects:
    """A user's objects in one vhost. `partly` is true if matching timed out, which leaves the list incomplete."""

    row: PermissionRow
    permitted: Sequence[PermittedObject]
    partly: bool

    @property
    def displayed_objects(self) -> Sequence[PermittedObject]:
        return self.permitted[:SHOWN]

    @property
    def omitted_count(self) -> int:
        return len(self.permitted) - len(self.displayed_objects)

    @property
    def expressions(self) -> list[tuple[str, str]]:
        return [(name, getattr(self.row, name)) for name in PERMISSIONS]


def find_permitted_objects(index: PermissionIndex, row: PermissionRow) -> PermittedObjects:
    permitted = list(_generate_permitted_objects(index, row))
    names = (index.queues[row.vhost], index.exchanges[row.vhost])
    partly = any(getattr(row, permission) in of_kind.given_up for permission in PERMISSIONS for of_kind in names)
    return PermittedObjects(row, permitted, partly)


def _generate_permitted_objects(index: PermissionIndex, row: PermissionRow) -> Iterator[PermittedObject]:
    engine = index.access.engine
    if match_expression(row.write, DEFAULT_EXCHANGE, engine).matches:
        yield PermittedObject("exchange", "", ("write",))
    for kind, names in (("exchange", index.exchanges[row.vhost]), ("queue", index.queues[row.vhost])):
        granted: dict[str, list[str]] = {}
        for permission in PERMISSIONS:
            expression = getattr(row, permission)
            built_in = list_matching_built_in_exchanges(expression, engine) if kind == "exchange" else ()
            for name in (*names.find_matches(expression, engine), *built_in):
                granted.setdefault(name, []).append(permission)
        for name in sorted(granted, key=natural_sort_key):
            entry = PermittedObject(kind, name, tuple(granted[name]), (row.vhost, name) in index.access.streams)
            if entry.allowed_operations:
                yield entry
