"""A broker's permissions by user and by vhost, and what is worked out from them once for all who look."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final

import msgspec

from brokers.rabbitmq.permissions.model import Access, PermissionRow
from dashboard.queries.access.expression_matches import Names

_PARTS: Final = 8
_DIGITS: Final = re.compile(r"([0-9]+)")


def natural(name: str) -> tuple[tuple[int, str], ...]:
    """Return the key by which tenant-9 comes before tenant-10."""
    return tuple((int(part[:18]), part) if number % 2 else (0, part) for number, part in enumerate(_DIGITS.split(name)))


class Index:
    """Permissions that are looked up quickly: of a whole broker, or the part of it that a person sees."""

    def __init__(self, access: Access, part_of: Index | None = None) -> None:
        self.access = access
        self.part_of = part_of
        # What people who see some vhosts are shown, by these vhosts.
        self.parts: dict[frozenset[str], Index] = {}

    @property
    def has_all_vhosts(self) -> bool:
        """It has all vhosts."""
        return self.part_of is None

    @cached_property
    def by_vhost(self) -> Mapping[str, Mapping[str, PermissionRow]]:
        """The rows of each vhost by user."""
        rows: dict[str, dict[str, PermissionRow]] = {vhost: {} for vhost in sorted(self.access.vhosts, key=natural)}
        for (user, vhost), row in self.access.rows.items():
            rows.setdefault(vhost, {})[user] = row
        return rows

    @cached_property
    def by_user(self) -> Mapping[str, Mapping[str, PermissionRow]]:
        """The rows of each user by vhost."""
        rows: dict[str, dict[str, PermissionRow]] = {user: {} for user in sorted(self.access.users, key=natural)}
        for (user, vhost), row in self.access.rows.items():
            rows.setdefault(user, {})[vhost] = row
        return rows

    @cached_property
    def exchanges(self) -> Mapping[str, Names]:
        """The names of each vhost's exchanges, without those that every vhost has."""
        names: dict[str, list[str]] = {vhost: [] for vhost in self.access.vhosts}
        for vhost, name in self.access.exchanges:
            names.setdefault(vhost, []).append(name)
        return {vhost: Names(names) for vhost, names in names.items()}

    @cached_property
    def queues(self) -> Mapping[str, Names]:
        """The names of each vhost's queues."""
        return {vhost: Names(self.access.queues.get(vhost, ())) for vhost in self.access.vhosts}

    @cached_property
    def without_topics(self) -> Access:
        """The same without topic permissions, to decide what does not hang on a routing key."""
        return replace(self.access, topics={})

    @property
    def size(self) -> int:
        """Rows and objects, to bound what is kept."""
        access = self.access
        return len(access.rows) + len(access.exchanges) + sum(len(names) for names in access.queues.values())


def limited(index: Index, sees: Callable[[str], bool]) -> Index:
    """Return the part for a person who sees some vhosts: these, the users that reach them, and no tags."""
    access = index.access
    vhosts = frozenset(filter(sees, access.vhosts))
    cached = index.parts.get(vhosts)
    if cached is not None:
        return cached
    rows = {(row.user, vhost): row for vhost in vhosts for row in index.by_vhost.get(vhost, {}).values()}
    names = {user for user, _ in rows}
    part = replace(
        access,
        vhosts=vhosts,
        rows=rows,
        users={name: msgspec.structs.replace(user, tags=()) for name, user in access.users.items() if name in names},
        topics={key: topics for key, topics in access.topics.items() if key[1] in vhosts},
        exchanges={key: exchange for key, exchange in access.exchanges.items() if key[0] in vhosts},
        queues={vhost: names for vhost, names in access.queues.items() if vhost in vhosts},
    )
    if len(index.parts) >= _PARTS:
        index.parts.clear()
    partial = index.parts[vhosts] = Index(part, index)
    return partial
