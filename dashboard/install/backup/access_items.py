"""Lists everything that gives access to Warren, under keys that are the same in a database and its backups."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

import msgspec

from brokers.registry.models import Broker
from brokers.teams.models import Membership, Team
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.invitations import LIFETIME
from dashboard.accounts.models import ApiToken, Grant, Invitation, Permission, User
from dashboard.accounts.sso.mappings import describe_mapping
from dashboard.accounts.sso.models import GroupMapping
from dashboard.install.backup.sign_in_merge import SignInState, load_sign_in_state

MODELS: dict[str, Any] = {
    "user": User,
    "token": ApiToken,
    "invitation": Invitation,
    "grant": Grant,
    "mapping": GroupMapping,
    "membership": Membership,
}


class AccessItem(msgspec.Struct):
    """A row of one of the `MODELS`, or a `scope` (a broker or team) that such rows depend on.

    `limits` has the fields that can be changed to reduce access. `subject` is the subject of the item's audit entries.
    """

    kind: str
    identity: str
    pk: int
    label: str = ""
    subject: str = ""
    created: datetime | None = None
    limits: dict[str, Any] = {}
    scope: str = ""
    sign_in: SignInState | None = None

    @property
    def key(self) -> tuple[str, str]:
        return self.kind, self.identity


def load_access_items() -> dict[tuple[str, str], AccessItem]:
    """Return the items by key, with users before the items that belong to them."""
    items = {}
    for item in (*_iter_credentials(), *_iter_permissions()):
        while item.key in items:
            item.identity += f" {item.subject}"
        items[item.key] = item
    return items


def _iter_credentials() -> Iterator[AccessItem]:
    for user in User.objects.order_by("pk"):
        name, limits, sign_in = user.username, {"is_active": user.is_active}, load_sign_in_state(user)
        label = f"user {name}{'' if user.is_active else ' (deactivated)'}"
        yield AccessItem("user", _identify(user), user.pk, label, name, user.date_joined, limits, sign_in=sign_in)
    for token in ApiToken.objects.select_related("user"):
        name = token.user.username
        yield AccessItem("token", token.digest, token.pk, f"token {token.prefix}… of {name}", name, token.created_at)
    for link in Invitation.objects.select_related("user"):
        name, created, expiry = link.user.username, link.expires_at - LIFETIME, {"expires_at": link.expires_at}
        yield AccessItem("invitation", link.digest, link.pk, f"invitation of {name}", name, created, expiry)


def _iter_permissions() -> Iterator[AccessItem]:
    scopes: list[Broker | Team] = [*Broker.objects.all(), *Team.objects.all()]
    yield from (AccessItem("scope", _identify(row), row.pk) for row in scopes)
    for grant in Grant.objects.select_related("user", "broker", "team").order_by("pk"):
        name, scope = grant.user.username, _identify(grant.broker or grant.team)
        identity = repr((_identify(grant.user), scope, grant.vhost_pattern, grant.group)) + _identify(grant.team)
        limits = {"role": grant.role, "permissions": sorted(permission.value for permission in grant.extra_permissions)}
        label = f"{name} as {describe_grant(grant)}"
        yield AccessItem("grant", identity, grant.pk, label, name, grant.created_at, limits, scope)
    for mapping in GroupMapping.objects.select_related("broker", "team"):
        scope = _identify(mapping.broker or mapping.team)
        limit = _identify(mapping.team) if mapping.role else ""
        identity = repr((mapping.group, scope, mapping.vhost_pattern)) + limit
        # A newer version may have stored permissions that this one doesn't have.
        mapping.permissions = sorted(set(mapping.permissions) & set(Permission.values))
        limits = {"role": mapping.role, "permissions": mapping.permissions} if mapping.role else {}
        label = f"group {mapping.group} as {describe_mapping(mapping)}"
        yield AccessItem("mapping", identity, mapping.pk, label, mapping.group, None, limits, scope)
    for member in Membership.objects.select_related("user", "team"):
        scope, label = _identify(member.team), f"{member.user.username} in team {member.team.name}"
        identity = repr((_identify(member.user), scope))
        yield AccessItem("membership", identity, member.pk, label, member.team.name, scope=scope)


def _identify(row: User | Broker | Team | None) -> str:
    if row is None:
        return ""
    if isinstance(row, Team):
        return f"team {row.name}"
    return (row.date_joined if isinstance(row, User) else row.created_at).isoformat()
