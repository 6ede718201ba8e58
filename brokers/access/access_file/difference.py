"""Compares an access file with a broker, and converts the difference to the edits of a plan."""

from collections.abc import Set
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.access.access_file.document import AccessFile, drop_ineffective_records, get_sort_key
from brokers.access.plans.steps import may_narrow
from brokers.access.records import Change, Key, RecordKind, Value, diff_records

_LIMITS: Final = frozenset({RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS})
_ALL_ROUTING_KEYS: Final = {"write": ".*", "read": ".*"}
_EXTRA: Final = "Not in the file. Pruning removes it."
_OWN_ACCESS: Final = "Warren signs in as this user, so a file can't reduce its access."
_ADMINISTRATOR: Final = "An administrator that is not in the file, and can grant itself any access."
_HAS_PASSWORD: Final = "The file has `without_password`, but existing passwords stay."  # noqa: S105


@dataclass
class AccessDifference:
    """How a broker differs from a file.

    - `changes`: what applying the file changes. Vhosts and users come before their permissions.
    - `skipped`: the other differences, each with the reason why it stays.
    - `unlisted`: the users that the file doesn't mention, and whose permissions are pruned.
    """

    changes: list[Change] = field(default_factory=list)
    skipped: list[tuple[Change, str]] = field(default_factory=list)
    unlisted: set[str] = field(default_factory=set)


def compare_access(file: AccessFile, broker: AccessFile, own_users: Set[str], *, prune: bool) -> AccessDifference:
    """Compare the file's users and vhosts with the broker's. `own_users` are the users that Warren signs in as."""
    current = {
        key: value
        for key, value in drop_ineffective_records(broker.records).items()
        if key in file.records or (key.user not in own_users and _get_owner(key) in file.records)
    }
    listed = {key.user for key in file.records}
    difference = AccessDifference()
    for key, before, wanted in diff_records(current, file.records):
        after = wanted
        if not prune or key.user in own_users:
            after = _keep_extras(key, before, wanted, own_users)
        if after != wanted and key.user not in own_users:
            difference.skipped.append((Change(key, after, wanted), _EXTRA))
        change = Change(key, before, after)
        if before == after:
            continue
        if key.user in own_users and _may_reduce_access(change):
            difference.skipped.append((change, _OWN_ACCESS))
            continue
        difference.changes.append(change)
        if key.user and key.user not in listed:
            difference.unlisted.add(key.user)
    for user in sorted(file.passwordless - broker.passwordless):
        if (key := Key(RecordKind.USER, user)) in current:
            difference.skipped.append((Change(key, {"password": "set"}, {}), _HAS_PASSWORD))
    others = [key for key in broker.records if key.kind is RecordKind.USER and key not in file.records]
    admins = [key for key in others if key.user not in own_users and "administrator" in broker.records[key]["tags"]]
    difference.skipped += [(Change(key, broker.records[key], None), _ADMINISTRATOR) for key in admins]
    difference.changes.sort(key=lambda change: get_sort_key(change.key))
    return difference


def _get_owner(key: Key) -> Key:
    """Return the vhost or user that a file must list to manage a record."""
    return Key(RecordKind.VHOST, vhost=key.vhost) if key.vhost else Key(RecordKind.USER, key.user)


def _keep_extras(key: Key, before: Value | None, wanted: Value | None, own_users: Set[str]) -> Value | None:
    if wanted is None:
        return before
    # Warren's own tags stay too, but the reason is reported.
    if before and key.kind is RecordKind.USER and key.user not in own_users:
        return {"tags": sorted({*before["tags"], *wanted["tags"]})}
    return {**(before or {}), **wanted} if key.kind in _LIMITS else wanted


def _may_reduce_access(change: Change) -> bool:
    before = change.before or {}
    after = change.after or {}
    match change.key.kind:
        case RecordKind.USER:
            return not set(before.get("tags", ())) <= set(after["tags"])
        case RecordKind.USER_LIMITS:
            return any(name not in before or limit < before[name] for name, limit in after.items())
        case RecordKind.TOPIC_PERMISSIONS:
            return may_narrow(before or _ALL_ROUTING_KEYS, after)
        case _:
            return may_narrow(before, after)


def build_edit(change: Change, passwordless: Set[str]) -> dict[str, Any]:
    """Return the edit that makes a change, in the form that `parse_edits` accepts."""
    key, before, after = change
    match key.kind:
        case RecordKind.VHOST:
            return {"operation": "add_vhost", "vhost": key.vhost}
        case RecordKind.USER if before is None:
            edit = {"operation": "add_user", "user": key.user, "without_password": key.user in passwordless}
            return {**edit, **(after or {})}
        case RecordKind.USER:
            return {"operation": "set_user_tags", "user": key.user, **(after or {})}
    names = {name: value for name, value in key._asdict().items() if name != "kind" and value}
    if key.kind in _LIMITS:
        # None removes a limit.
        limits = {**dict.fromkeys(before or ()), **(after or {})}
        return {"operation": f"set_{key.kind}", **names, "limits": limits}
    if after is None:
        return {"operation": f"clear_{key.kind}", **names}
    return {"operation": f"set_{key.kind}", **names, **after}
