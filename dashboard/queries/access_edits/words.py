"""Changes of access in words: for pages, the command line and the audit log."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from brokers.access.records import Change, RecordKind, Value

_NONE = "none"
_VERBS = {"created": "Add", "deleted": "Delete", "set": "Set", "cleared": "Clear", "new password": "New password for"}


@dataclass(frozen=True, slots=True)
class FieldChange:
    """One field of a record, before and after; None where the record is not there."""

    name: str
    before: str | None
    after: str | None

    @property
    def differs(self) -> bool:
        """The field changed."""
        return self.before != self.after


@dataclass(frozen=True, slots=True)
class ChangeText:
    """One change: what it is of, what happened, and its fields."""

    what: str
    did: str
    lines: tuple[FieldChange, ...]

    @property
    def changed(self) -> tuple[FieldChange, ...]:
        """The fields that differ."""
        return tuple(line for line in self.lines if line.differs)

    @property
    def title(self) -> str:
        """The change as an order: `Delete vhost orders`."""
        verb = _VERBS.get(self.did.partition(",")[0], "Change")
        return f"{verb} {self.what[:1].lower()}{self.what[1:]}"

    def __str__(self) -> str:
        changes = ", ".join(f"{line.name} {_quoted(line.before)} → {_quoted(line.after)}" for line in self.changed)
        return f"{self.what}: {self.did}{f' ({changes})' if changes else ''}"


def worded(change: Change, *, password: bool = False) -> ChangeText:
    """Say a change in words. `password`: the user gets a new one."""
    before, after = change.before, change.after
    names = list(dict.fromkeys([*(before or {}), *(after or {})]))
    lines = [FieldChange(name, _text(before, name), _text(after, name)) for name in names]
    if change.key.kind is RecordKind.USER:
        # Most users have no tags, which is nothing to tell of.
        lines = [line for line in lines if line.before or line.after]
    did = "created" if before is None else "deleted" if after is None else "changed"
    if change.key.kind not in {RecordKind.USER, RecordKind.VHOST}:
        did = {"created": "set", "deleted": "cleared"}.get(did, did)
    if password:
        did = f"{did}, with a new password" if before is None or before != after else "new password"
    return ChangeText(_what(change), did, tuple(lines))


def _what(change: Change) -> str:
    kind, user, vhost, exchange = change.key
    match kind:
        case RecordKind.USER:
            return f"User {user}"
        case RecordKind.VHOST:
            return f"Vhost {vhost}"
        case RecordKind.USER_LIMITS:
            return f"Limits of user {user}"
        case RecordKind.VHOST_LIMITS:
            return f"Limits of vhost {vhost}"
        case RecordKind.PERMISSIONS:
            return f"Permissions of {user} in {vhost}"
        case _:
            return f"Topic permissions of {user} in {vhost} on {exchange or 'the default exchange'}"


def _text(value: Value | None, name: str) -> str | None:
    field: Any = (value or {}).get(name)
    if value is None or field is None:
        return None
    return ", ".join(map(str, field)) if isinstance(field, list) else str(field)


def _quoted(text: str | None) -> str:
    return _NONE if text is None else f"“{text}”"


def counted(number: int, noun: str) -> str:
    """Return `1 queue`, `1,200 queues`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
