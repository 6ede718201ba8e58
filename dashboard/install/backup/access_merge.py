"""Keeps revocations when a backup replaces the database.

Revoking deletes a row, so an item of the backup counts as revoked if the database once had it and no longer does. That
also works for a database that was just migrated.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

import msgspec

from brokers.core import clock
from dashboard.accounts import members
from dashboard.accounts.models import AuditEntry, Permission, Role, User
from dashboard.accounts.tokens import hash_token
from dashboard.common.confirmations.models import Confirmation
from dashboard.install.backup.access_items import MODELS, AccessItem, load_access_items
from dashboard.install.backup.history import History
from dashboard.install.backup.models import RolledBackAccess
from dashboard.install.backup.sign_in_merge import merge_sign_in_state

# The audited actions that change an item's limits.
_CHANGED_BY = {
    "user": ("user.activate", "user.deactivate"),
    "grant": ("user.grant", "user.withdraw", "user.sync_groups"),
    "mapping": ("sso.mapping.save", "sso.mapping.delete"),
}
# The audited actions that may have revoked an item, for when its absence from the database proves nothing.
_REVOKED_BY = {
    "user": ("user.deactivate", "user.remove"),
    "token": ("user.deactivate",),
    "invitation": ("user.deactivate", "user.invite", "user.reset_password"),
    "grant": ("user.withdraw", "user.sync_groups"),
    "mapping": ("sso.mapping.delete",),
    "membership": ("team.change",),
}


@dataclass(slots=True)
class AccessReport:
    """Descriptions of how a restore changed access.

    - `still_revoked`: in the backup, but not restored.
    - `returned`: restored, although the replaced database didn't allow it.
    - `removed`: only in the replaced database.
    - `kept_administrators`: copied from the replaced database, because no other administrator was left.
    """

    knows_revocations: bool
    has_administrator: bool = True
    still_revoked: list[str] = field(default_factory=list)
    returned: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    kept_administrators: list[str] = field(default_factory=list)


class AccessMerge:
    """Loads the access before the database's rows are replaced, and applies its revocations afterward.

    `lost` has the models whose tables couldn't be read in a damaged database.
    """

    def __init__(self, history: History, lost: Collection[Any]) -> None:
        self._history, self._lost = history, lost
        self._before = load_access_items()
        self._administrators = list(members.get_local_administrators())
        self._known = dict(self._before)
        self._rolled_back_at: dict[tuple[str, str], datetime] = {}
        for row in RolledBackAccess.objects.all():
            item = msgspec.msgpack.decode(row.item, type=AccessItem)
            later = AuditEntry.objects.filter(at__gt=row.at, subject=item.subject, outcome="done")
            if item.key not in self._known and not later.filter(action__in=_REVOKED_BY.get(item.kind, ())).exists():
                self._known[item.key], self._rolled_back_at[item.key] = item, row.at

    def apply(self, *, keep_revocations: bool) -> AccessReport:
        report = AccessReport(knows_revocations=self._history.is_same_installation)
        if keep_revocations and report.knows_revocations:
            for item in load_access_items().values():
                if item.kind in MODELS and MODELS[item.kind] not in self._lost:
                    report.still_revoked += self._restrict(item)
            # These are single-use, and may have been used since the backup.
            Confirmation.objects.all().delete()
            if not members.count_local_administrators():
                report.kept_administrators = [self._keep_administrator(user) for user in self._administrators]
        after = load_access_items()
        report.has_administrator = bool(members.count_local_administrators())
        report.returned = _list_additional_access(after, self._before) + _list_changed_sign_ins(after, self._before)
        report.removed = _list_additional_access(self._before, after)
        self._remember([item for key, item in self._known.items() if key not in after])
        return report

    def _restrict(self, item: AccessItem) -> list[str]:
        row, known = MODELS[item.kind].objects.filter(pk=item.pk), self._known.get(item.key)
        if known is None:
            # Deleting a broker or team also deletes its grants. They return with it, unless they may be revoked.
            is_scope_gone = item.scope and ("scope", item.scope) not in self._known
            revoked_by = _REVOKED_BY.get(item.kind, ()) + (_CHANGED_BY.get(item.kind, ()) if is_scope_gone else ())
            is_revoked = (not is_scope_gone and self._history.has_database_seen(item.created)) or (
                self._history.has_backup_missed(item.subject, revoked_by)
            )
            return [item.label] if is_revoked and row.delete()[0] else []
        revoked, limits = [], _intersect_limits(item.limits, known.limits)
        actions = _CHANGED_BY.get(item.kind)
        if limits != item.limits and not (actions and self._history.is_backup_newer(item.subject, actions)):
            if item.kind == "grant":
                permissions = limits.pop("permissions")
                limits |= {permission.grant_field: permission.value in permissions for permission in Permission}
            row.update(**limits)
            revoked.append(item.label)
        if known.sign_in:
            revoked += merge_sign_in_state(row.get(), known.sign_in, self._history, self._lost)
        return list(dict.fromkeys(revoked))

    def _keep_administrator(self, old: User) -> str:
        User.objects.filter(username=old.username).exclude(date_joined=old.date_joined).delete()
        user, _ = User.objects.update_or_create(
            username=old.username, date_joined=old.date_joined, defaults={"is_active": True}
        )
        for item in self._before.values():
            if item.sign_in and item.pk == old.pk:
                list(merge_sign_in_state(user, item.sign_in, self._history, self._lost))
        members.grant_role(user, Role.ADMINISTRATOR, None)
        return user.username

    def _remember(self, removed: list[AccessItem]) -> None:
        RolledBackAccess.objects.all().delete()
        for item in removed:
            if not self._history.has_newer_backup_seen(item.created):
                if item.sign_in:
                    item.sign_in.omit_encrypted_values()
                at = self._rolled_back_at.get(item.key, clock.now())
                RolledBackAccess.objects.create(at=at, item=msgspec.msgpack.encode(item))


def find_rolled_back_tokens(text: str) -> list[tuple[RolledBackAccess, AccessItem]]:
    """Find a token that a restore removed, by its text or prefix. Deleting its row keeps it from returning."""
    rows = ((row, msgspec.msgpack.decode(row.item, type=AccessItem)) for row in RolledBackAccess.objects.all())
    key, label = ("token", hash_token(text)), f"token {text.rstrip('…')}… of "
    return [(row, item) for row, item in rows if item.key == key or item.label.startswith(label)]


def _intersect_limits(first: dict[str, Any], second: dict[str, Any]) -> dict[str, Any]:
    """Return the limits that allow only what both allow."""
    if first == second or "role" not in first:
        return {name: min(value, second[name]) for name, value in first.items()}
    role = min(Role(first["role"]), Role(second["role"]))
    # Administrators have all permissions, and viewers have none.
    operators = [set(limits["permissions"]) for limits in (first, second) if limits["role"] == Role.OPERATOR]
    return {"role": role.value, "permissions": sorted(set.intersection(*operators)) if role == Role.OPERATOR else []}


def _list_additional_access(items: dict[Any, AccessItem], others: dict[Any, AccessItem]) -> list[str]:
    return [
        item.label
        for key, item in items.items()
        if item.label and (key not in others or _intersect_limits(item.limits, others[key].limits) != item.limits)
    ]


def _list_changed_sign_ins(after: dict[Any, AccessItem], before: dict[Any, AccessItem]) -> list[str]:
    return [
        f"the backup's {what} of {item.subject}"
        for key, item in after.items()
        if item.sign_in and key in before and (previous := before[key].sign_in)
        for what in item.sign_in.list_differences(previous)
    ]
