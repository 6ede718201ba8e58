"""Indexes a broker's permissions by user and by vhost."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final

import msgspec

from brokers.access.analysis.expression_matches import NameMatcher
from brokers.access.queue_findings import QueueAudit
from brokers.rabbitmq.permissions.findings import build_name_sets
from brokers.rabbitmq.permissions.model import AccessIndex, PermissionRow
from brokers.rabbitmq.permissions.reach import NameSet
from brokers.registry.models import Broker

_PARTS: Final = 8
_DIGITS: Final = re.compile(r"([0-9]+)")


def natural_sort_key(name: str) -> tuple[tuple[int, str], ...]:
    """Return a sort key that puts tenant-9 before tenant-10."""
    return tuple((int(part[:18]), part) if number % 2 else (0, part) for number, part in enumerate(_DIGITS.split(name)))


class PermissionIndex:
    """Indexed permissions for a whole broker, or for the vhosts that a user can see."""

    def __init__(
        self, access: AccessIndex, part_of: PermissionIndex | None = None, *, broker: Broker | None = None
    ) -> None:
        self.access = access
        self.part_of = part_of
        # None for a definitions file, which has no usage.
        self.broker = broker
        # Restricted copies for users who can see only some vhosts, keyed by those vhosts.
        self.parts: dict[frozenset[str], PermissionIndex] = {}

    @property
    def has_all_vhosts(self) -> bool:
        return self.part_of is None

    @cached_property
    def by_vhost(self) -> Mapping[str, Mapping[str, PermissionRow]]:
        """The permission rows by vhost, then by user."""
        rows: dict[str, dict[str, PermissionRow]] = {
            vhost: {} for vhost in sorted(self.access.vhosts, key=natural_sort_key)
        }
        for (user, vhost), row in self.access.rows.items():
            rows.setdefault(vhost, {})[user] = row
        return rows

    @cached_property
    def permissions_by_user(self) -> Mapping[str, Mapping[str, PermissionRow]]:
        """The permission rows by user, then by vhost."""
        rows: dict[str, dict[str, PermissionRow]] = {
            user: {} for user in sorted(self.access.users, key=natural_sort_key)
        }
        for (user, vhost), row in self.access.rows.items():
            rows.setdefault(user, {})[vhost] = row
        return rows

    @cached_property
    def exchanges(self) -> Mapping[str, NameMatcher]:
        """Each vhost's exchange names, excluding the built-in exchanges."""
        names: dict[str, list[str]] = {vhost: [] for vhost in self.access.vhosts}
        for vhost, name in self.access.exchanges:
            names.setdefault(vhost, []).append(name)
        return {vhost: NameMatcher(names) for vhost, names in names.items()}

    @cached_property
    def queues(self) -> Mapping[str, NameMatcher]:
        return {vhost: NameMatcher(self.access.queues.get(vhost, ())) for vhost in self.access.vhosts}

    @cached_property
    def names(self) -> Mapping[str, NameSet]:
        """The queue and exchange names of each vhost that has permissions."""
        return build_name_sets(self.access)

    @cached_property
    def queue_audit(self) -> QueueAudit:
        return QueueAudit(self.access)

    @cached_property
    def access_without_topic_permissions(self) -> AccessIndex:
        """A copy of the access data with topic permissions removed, for checks that ignore routing keys."""
        return replace(self.access, topics={})

    @property
    def size(self) -> int:
        """The total number of permission entries, exchanges and queues. It is used to limit the size of the cache."""
        access = self.access
        return len(access.rows) + len(access.exchanges) + sum(len(names) for names in access.queues.values())


def restrict_to_vhosts(index: PermissionIndex, sees: Callable[[str], bool]) -> PermissionIndex:
    """Return a copy with only the vhosts that `sees` accepts, and the users of those vhosts without their tags."""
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
        destinations={key: names for key, names in access.destinations.items() if key[0] in vhosts},
        streams=frozenset(key for key in access.streams if key[0] in vhosts),
    )
    if len(index.parts) >= _PARTS:
        index.parts.clear()
    partial = index.parts[vhosts] = PermissionIndex(part, index)
    return partial
