"""What one user may do in one vhost: each queue and exchange that the permissions open today."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from brokers.rabbitmq.permissions.expression import find
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow
from dashboard.queries.access.index import Index, natural
from dashboard.queries.access.levels import PERMISSIONS, built_in_opened

SHOWN: Final = 500
_GOOD_FOR: Final = {
    ("queue", "configure"): "declare, delete",
    ("queue", "write"): "bind",
    ("queue", "read"): "consume, get, purge",
    ("exchange", "configure"): "declare, delete",
    ("exchange", "write"): "publish",
    ("exchange", "read"): "bind queues",
}


@dataclass(frozen=True, slots=True)
class PermittedObject:
    """A queue or an exchange with the permissions that the user has on it. The default exchange has no name."""

    kind: str
    name: str
    permissions: tuple[str, ...]

    @property
    def letters(self) -> list[tuple[str, bool]]:
        """C, W and R, and whether each permission is there."""
        return [(permission[0].upper(), permission in self.permissions) for permission in PERMISSIONS]

    @property
    def may(self) -> str:
        """What the permissions are good for. Nobody can declare or delete exchanges that begin with `amq.`."""
        fixed = self.kind == "exchange" and self.name.startswith("amq.")
        useful = [permission for permission in self.permissions if not (fixed and permission == "configure")]
        return ", ".join(_GOOD_FOR[self.kind, permission] for permission in useful)


@dataclass(frozen=True, slots=True)
class PermittedObjects:
    """Everything that a user's permissions open in a vhost; `partly` where matching took too long to find all."""

    row: PermissionRow
    permitted: Sequence[PermittedObject]
    partly: bool

    @property
    def shown(self) -> Sequence[PermittedObject]:
        """As many as a page takes."""
        return self.permitted[:SHOWN]

    @property
    def more(self) -> int:
        """How many are not shown."""
        return len(self.permitted) - len(self.shown)

    @property
    def expressions(self) -> list[tuple[str, str]]:
        """The permissions with their expressions."""
        return [(name, getattr(self.row, name)) for name in PERMISSIONS]


def objects(index: Index, row: PermissionRow) -> PermittedObjects:
    """Return what a row of permissions opens today."""
    permitted = list(_permitted(index, row))
    names = (index.queues[row.vhost], index.exchanges[row.vhost])
    partly = any(getattr(row, permission) in of_kind.given_up for permission in PERMISSIONS for of_kind in names)
    return PermittedObjects(row, permitted, partly)


def _permitted(index: Index, row: PermissionRow) -> Iterator[PermittedObject]:
    engine = index.access.engine
    if find(row.write, DEFAULT_EXCHANGE, engine).matches:
        yield PermittedObject("exchange", "", ("write",))
    for kind, names in (("exchange", index.exchanges[row.vhost]), ("queue", index.queues[row.vhost])):
        granted: dict[str, list[str]] = {}
        for permission in PERMISSIONS:
            expression = getattr(row, permission)
            built_in = built_in_opened(expression, engine) if kind == "exchange" else ()
            for name in (*names.matching(expression, engine), *built_in):
                granted.setdefault(name, []).append(permission)
        for name in sorted(granted, key=natural):
            entry = PermittedObject(kind, name, tuple(granted[name]))
            if entry.may:
                yield entry
