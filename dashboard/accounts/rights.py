"""Resolves a user's permissions for the pages, the API, the WebSocket and the command line.

A grant gives a user a role in one of three scopes:

- All brokers, including their vhosts and Warren's own settings.
- One broker, including its nodes, its totals and all of its vhosts.
- The vhosts of one broker that match a pattern, but not that broker's nodes, connections, totals or settings.

A vhost pattern is a case-sensitive glob that must match the whole name. `*` matches any characters, including slashes
and newlines, and `?` matches one character. `[abc]` and `[a-z]` match one character in the set, and `[!abc]` matches
one character outside the set. To match `[`, `*` or `?` literally, put it in brackets. An unclosed `[` is also literal.

An operator's grant can include extra permissions, such as purging queues or closing connections (see `Permission`).
These apply only in the grant's scope. Administrators always have all of them, and viewers have none.

An operator's grant can be limited to a team. It counts as a viewer's grant, unless a check names a queue that the team
owns. So a check that names no queue refuses.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import Enum, auto
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Final

from django.contrib.auth.models import AnonymousUser
from django.db.models import F
from django.http import HttpRequest

from brokers.jobs.queue_owners import find_team_id
from dashboard.accounts.models import ApiToken, Grant, Permission, RightsEpoch, Role, User

# Re-exported, because most checks need them.
__all__ = ["Permission", "Role"]


class _AnyQueue(Enum):
    ANY = auto()


# Asks whether there could be a queue on which the user is allowed. The caller must then check each queue that it uses.
ANY_QUEUE: Final = _AnyQueue.ANY
type QueueName = str | _AnyQueue | None


def matches_vhost_pattern(pattern: str, vhost: str) -> bool:
    """Return whether a grant's glob pattern matches the whole vhost name."""
    return fnmatchcase(vhost, pattern)


@dataclass(frozen=True, slots=True)
class Scope:
    """A role and where it applies: all brokers, one broker, or the vhosts that match a pattern.

    - `broker_id` is None if the role applies to all brokers.
    - `extra_permissions` holds an operator's optional permissions. Call `has_permission` instead of reading it.
    - With a `team_id`, `role` is viewer, and `on_team_queues` applies to the queues of that team.
    - `is_limited` is also true if a token has removed what the team's grant allowed.
    """

    role: Role
    broker_id: int | None = None
    vhost_pattern: str = ""
    extra_permissions: frozenset[Permission] = frozenset()
    team_id: int | None = None
    is_limited: bool = False

    @property
    def on_team_queues(self) -> Scope:
        """The scope that applies to a queue of the team. A scope without a team is the same for all queues."""
        return replace(self, role=Role.OPERATOR, team_id=None, is_limited=False) if self.team_id else self

    def limit_to_team(self, team_id: int | None) -> Scope:
        """Return this scope as a viewer's, except on a team's queues. Connections have no owner."""
        if team_id is None or team_id == self.team_id:
            return self
        if self.role < Role.OPERATOR:
            return Scope(Role.VIEWER, self.broker_id, self.vhost_pattern, is_limited=True)
        permissions = frozenset(filter(self.has_permission, Permission)) - {Permission.CLOSE}
        return Scope(Role.VIEWER, self.broker_id, self.vhost_pattern, permissions, team_id, is_limited=True)

    @property
    def covers_all_brokers(self) -> bool:
        """A scope with a vhost pattern but no broker is invalid, so it doesn't cover all brokers."""
        return self.broker_id is None and not self.vhost_pattern

    def has_permission(self, permission: Permission) -> bool:
        return self.role >= Role.ADMINISTRATOR or (self.role >= Role.OPERATOR and permission in self.extra_permissions)

    def covers(self, broker_id: int | None, vhost: str | None) -> bool:
        """Return whether this scope includes the given vhost of the given broker.

        If `vhost` is None, the scope must include the whole broker. If `broker_id` is None, it must include all
        brokers.
        """
        if self.covers_all_brokers:
            return True
        if broker_id is None or self.broker_id != broker_id:
            return False
        if not self.vhost_pattern:
            return True
        return vhost is not None and matches_vhost_pattern(self.vhost_pattern, vhost)


@dataclass(frozen=True)
class Rights:
    """A user's permissions, derived from the roles granted to them. An anonymous user has none.

    Instances are hashable. Only a check of a queue against a team's grant can query the database.

    `only_broker_id` is set if the user authenticated with an API token that is limited to one broker. Code that shows
    data without checking a role, such as the user's own audit log entries, must apply this limit itself.
    """

    user_id: int | None = None
    username: str = ""
    scopes: frozenset[Scope] = frozenset()
    only_broker_id: int | None = None

    def has_role(
        self, role: Role, broker_id: int | None = None, vhost: str | None = None, queue: QueueName = None
    ) -> bool:
        """Return whether the user has `role` or a higher role in the given scope.

        - With `broker_id` and `vhost`, the role must apply to that vhost. A role on the whole broker also counts.
        - With only `broker_id`, the role must apply to the whole broker.
        - With neither, the role must apply to all brokers. Warren's own settings require this.
        - With a `queue` too, a grant of the team that owns the queue also counts.
        """
        return self._is_allowed(lambda scope: scope.role >= role, broker_id, vhost, queue)

    def has_permission(
        self, permission: Permission, broker_id: int | None = None, vhost: str | None = None, queue: QueueName = None
    ) -> bool:
        """Return whether the user has `permission` on the given queue.

        Omit `queue` to check the whole vhost, `vhost` too for the whole broker, and `broker_id` too for all brokers.
        """
        return self._is_allowed(lambda scope: scope.has_permission(permission), broker_id, vhost, queue)

    def can_see_message_ids(self, broker_id: int | None, vhost: str, queue: str) -> bool:
        """Return whether the user may see the IDs and routing keys of a queue's replayed messages, as viewers may."""
        return self._is_allowed(lambda scope: not scope.is_limited, broker_id, vhost, queue)

    def get_team_limit(self, permission: Permission, broker_id: int | None, vhost: str) -> tuple[int, ...] | None:
        """Return the teams to whose queues a permission is limited in a vhost, or None if it has no limit."""
        if self.has_permission(permission, broker_id, vhost or None):
            return None
        return self._list_teams(lambda scope: scope.has_permission(permission), broker_id, vhost)

    def _is_allowed(
        self, counts: Callable[[Scope], bool], broker_id: int | None, vhost: str | None, queue: QueueName
    ) -> bool:
        if any(counts(scope) and scope.covers(broker_id, vhost) for scope in self.scopes):
            return True
        if not (broker_id and vhost and queue and (teams := self._list_teams(counts, broker_id, vhost))):
            return False
        return queue is ANY_QUEUE or find_team_id(broker_id, vhost, queue) in teams

    def _list_teams(self, counts: Callable[[Scope], bool], broker_id: int | None, vhost: str) -> tuple[int, ...]:
        teams = {
            scope.team_id
            for scope in self.scopes
            if scope.team_id and counts(scope.on_team_queues) and scope.covers(broker_id, vhost)
        }
        return tuple(sorted(teams))

    def get_role(self, broker_id: int | None = None, vhost: str | None = None) -> Role | None:
        """Return the user's highest role on the given vhost, or None if they have no role there.

        Omit `vhost` for their role on the whole broker. Omit `broker_id` too for their role on all brokers.
        """
        roles = (scope.role for scope in self.scopes if scope.covers(broker_id, vhost))
        return max(roles, key=lambda role: role.level, default=None)

    def can_see_broker(self, broker_id: int) -> bool:
        """Return whether the user may see the broker's name, version and state.

        Any role on the broker is enough, even a role that is limited to vhosts that don't exist. If this returns False,
        respond with 404 instead of 403, so that the broker's existence stays hidden.
        """
        return self._can_see_all_brokers or broker_id in self._granted_broker_ids

    def can_see_whole_broker(self, broker_id: int) -> bool:
        """Return whether the user may see broker-wide data, such as nodes, connections and totals.

        This requires a role on the whole broker. A role that is limited by a vhost pattern is never enough, even if the
        pattern is `*`.
        """
        return self.has_role(Role.VIEWER, broker_id)

    def can_see_vhost(self, broker_id: int, vhost: str) -> bool:
        return self.has_role(Role.VIEWER, broker_id, vhost)

    def build_vhost_predicate_for_role(self, broker_id: int, role: Role = Role.VIEWER) -> Callable[[str], bool]:
        """Return a test for at least `role` on a vhost. For many vhosts, it is faster than calling `has_role`."""
        scopes = [scope for scope in self.scopes if scope.role >= role]
        if any(scope.covers(broker_id, None) for scope in scopes):
            return lambda _vhost: True
        patterns = sorted(
            {scope.vhost_pattern for scope in scopes if scope.broker_id == broker_id and scope.vhost_pattern}
        )
        return lambda vhost: any(matches_vhost_pattern(pattern, vhost) for pattern in patterns)

    def filter_visible_broker_ids(self, all_ids: Iterable[int]) -> list[int]:
        return [broker_id for broker_id in all_ids if self.can_see_broker(broker_id)]

    def restrict_to_role(self, role: Role, broker_id: int | None = None, team_id: int | None = None) -> Rights:
        """Return a copy of these permissions with no role higher than `role`, optionally for one broker or team.

        An administrator who is lowered to operator gets every permission that an operator can have.
        """
        scopes = set()
        for scope in self.scopes:
            if broker_id is None or scope.broker_id in {None, broker_id}:
                full = scope.on_team_queues
                permissions = frozenset(filter(full.has_permission, Permission))
                lowered = Scope(min(full.role, role), broker_id or scope.broker_id, scope.vhost_pattern, permissions)
                scopes.add(lowered.limit_to_team(scope.team_id).limit_to_team(team_id))
        return replace(self, only_broker_id=self.only_broker_id or broker_id, scopes=frozenset(scopes))

    @property
    def has_any_grant(self) -> bool:
        return self._can_see_all_brokers or bool(self._granted_broker_ids)

    @cached_property
    def is_global_admin(self) -> bool:
        """Whether the user is an administrator of all brokers, and so can manage members and settings."""
        return self.has_role(Role.ADMINISTRATOR)

    @cached_property
    def _can_see_all_brokers(self) -> bool:
        return any(scope.covers_all_brokers for scope in self.scopes)

    @cached_property
    def _granted_broker_ids(self) -> frozenset[int]:
        return frozenset(scope.broker_id for scope in self.scopes if scope.broker_id is not None)


NOBODY = Rights()


def load_rights(user: User | AnonymousUser) -> Rights:
    """Load a user's permissions in one query, within their token's limits. Anonymous and inactive users have none."""
    if not isinstance(user, User) or not user.is_active or user.pk is None or user.has_access_expired:
        return NOBODY
    return build_rights(user, Grant.objects.filter(user_id=user.pk), user.token)


def build_rights(user: User, grants: Iterable[Grant], token: ApiToken | None) -> Rights:
    """Return the permissions that grants give to a user, within the limits of `token`."""
    scopes = frozenset(
        Scope(Role(grant.role), grant.broker_id, grant.vhost_pattern, grant.extra_permissions).limit_to_team(
            grant.team_id
        )
        for grant in grants
    )
    rights = Rights(user_id=user.pk, username=user.username, scopes=scopes)
    return rights if token is None else rights.restrict_to_role(Role(token.role), token.broker_id, token.team_id)


def get_request_rights(request: HttpRequest) -> Rights:
    """Return the current user's permissions, cached on the request."""
    rights: Rights | None = getattr(request, "_warren_rights", None)
    if rights is None:
        rights = load_rights(request.user)
        request._warren_rights = rights  # type: ignore[attr-defined] # noqa: SLF001
    return rights


def get_rights_epoch() -> int:
    """Return a counter that increases whenever any user's grants, password, tokens or status change."""
    return RightsEpoch.objects.filter(pk=1).values_list("value", flat=True).first() or 0


def increment_epoch() -> None:
    """Increment the counter that signals a change in permissions.

    Signal receivers call this when a grant, user or token changes. If you change one with `QuerySet.update()`, which
    sends no signals, call this yourself.
    """
    if not RightsEpoch.objects.filter(pk=1).update(value=F("value") + 1):
        RightsEpoch.objects.get_or_create(pk=1)
        RightsEpoch.objects.filter(pk=1).update(value=F("value") + 1)
