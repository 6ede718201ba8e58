"""Restricts a member's view of RabbitMQ permissions to the vhosts in which the member has the operator role."""

import datetime as dt
from dataclasses import dataclass
from functools import cached_property

from brokers.access.analysis.index import PermissionIndex, restrict_to_vhosts
from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.live import LiveAccess, format_users
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.access.queries.live_cache import get_cached_live_access
from dashboard.access.queries.permission_cache import get_cached_permission_index
from dashboard.accounts.guards import RefusedError, describe_missing_role
from dashboard.accounts.rights import Permission, Rights, Role


@dataclass(frozen=True)
class VisibleAccess:
    """What one member may see. `external` lists the enabled external auth backends. `rights` are the member's own."""

    broker: Broker
    index: PermissionIndex
    at_ms: int
    external: tuple[str, ...]
    rights: Rights

    @property
    def sees_members(self) -> bool:
        """Whether the member may list Warren's members and tokens."""
        return self.rights.is_global_admin

    @cached_property
    def live(self) -> LiveAccess:
        """The open connections that permissions don't explain. The first use may query the broker."""
        live = get_cached_live_access(self.broker, self.index.part_of or self.index)
        return live if self.index.has_all_vhosts else live.restrict_to_vhosts(self.index.access.vhosts)

    def describe_unlisted_users(self, vhost: str = "", *, only_changes: bool = True) -> str:
        """Return which users with access a list of permissions leaves out, or "" if it is complete."""
        users = format_users(one.user for one in self.live.list_vhost_clients(vhost) if one.is_external)
        doubts = self.live.describe_doubts(vhost, only_changes=only_changes)
        return " ".join(filter(None, (users and f"Connected with unknown access: {users}.", doubts, self.caveat)))

    def describe_gaps(self, vhost: str) -> str:
        """Return why the permissions and connections of a vhost, or of all, may not show all access, or ""."""
        return f"{self.live.describe_doubts(vhost)} {self.caveat}".strip()

    @property
    def caveat(self) -> str:
        """Why users with access may be in neither the permissions nor the connections, or ""."""
        return f"{self.live.note} {self.backend_note}".strip()

    @property
    def backend_note(self) -> str:
        backends = " or ".join(self.external)
        return backends and f"Users who sign in with {backends} are known only while they are connected."

    @property
    def closable_vhosts(self) -> set[str]:
        """The vhosts with such connections in which the member may close connections."""
        vhosts = {client.vhost for client in self.live.clients.values()}
        return {vhost for vhost in vhosts if self.rights.has_permission(Permission.CLOSE, self.broker.pk, vhost)}

    @property
    def visible_vhosts(self) -> frozenset[str] | None:
        """The vhosts that the member may see, or None if they may see the whole broker."""
        return None if self.index.has_all_vhosts else self.index.access.vhosts

    @property
    def read_at(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.at_ms / 1000, dt.UTC)


class PermissionsUnavailableError(Exception):
    """Raised when a broker's permissions can't be read. The error text is safe to show to the requesting member."""

    def __init__(self, detail: str, remedy: str) -> None:
        super().__init__(detail)
        self.detail = detail
        self.remedy = remedy
        # A remedy may end with a command, which pages show separately so that it can be copied.
        self.advice, found, arguments = remedy.rpartition(": rabbitmq")
        self.command = f"rabbitmq{arguments}" if found and ". " not in arguments else ""
        self.advice = f"{self.advice}:" if self.command else remedy


def can_view_permissions(rights: Rights, broker_id: int) -> bool:
    """Return whether a member may see any of a broker's permissions. Sends no request to the broker."""
    return any(scope.role >= Role.OPERATOR and scope.broker_id in {None, broker_id} for scope in rights.scopes)


def load_visible_permissions(rights: Rights, broker: Broker) -> VisibleAccess:
    """Return the permissions that a member may see. Raises RefusedError or PermissionsUnavailableError."""
    if not can_view_permissions(rights, broker.pk):
        raise RefusedError(describe_missing_role(rights, Role.OPERATOR, broker))
    sees_all_vhosts = rights.has_role(Role.OPERATOR, broker.pk)
    if broker.paused:
        detail = f"Polling is paused for {broker.name}."
        raise PermissionsUnavailableError(detail, "Resume polling to view permissions.")
    try:
        cached = get_cached_permission_index(broker)
    except BrokerError as error:
        if sees_all_vhosts:
            raise PermissionsUnavailableError(error.detail, error.remedy) from error
        raise PermissionsUnavailableError(f"Permissions on {broker.name} are currently unavailable.", "") from error
    index = cached.value
    if not sees_all_vhosts:
        index = restrict_to_vhosts(index, rights.build_vhost_predicate_for_role(broker.pk, Role.OPERATOR))
    return VisibleAccess(broker, index, cached.ended_ms, list_external_auth_backends(broker.pk), rights)
