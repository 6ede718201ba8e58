"""Describes changes to users, vhosts and permissions, for display on pages, the command line and the audit log."""

from dataclasses import dataclass
from typing import Any

from brokers.access.records import Change, RecordKind, Value

_NONE = "none"
_VERBS = {"created": "Add", "deleted": "Delete", "set": "Set", "cleared": "Clear", "new password": "New password for"}


@dataclass(frozen=True, slots=True)
class FieldChange:
    """A field's value before and after a change. A value is None if the object didn't exist at that time."""

    name: str
    before: str | None
    after: str | None

    @property
    def is_changed(self) -> bool:
        return self.before != self.after


@dataclass(frozen=True, slots=True)
class ChangeDescription:
    """A readable description of one change to users, vhosts or permissions.

    - `what`: the object that changed, such as "User alice".
    - `did`: the action, in the past tense.
    """

    what: str
    did: str
    lines: tuple[FieldChange, ...]

    @property
    def changed_fields(self) -> tuple[FieldChange, ...]:
        return tuple(line for line in self.lines if line.is_changed)

    @property
    def title(self) -> str:
        """The change in the imperative, such as `Delete vhost orders`."""
        verb = _VERBS.get(self.did.partition(",")[0], "Change")
        return f"{verb} {self.what[:1].lower()}{self.what[1:]}"

    def __str__(self) -> str:
        changes = ", ".join(
            f"{line.name} {_quote_or_use_placeholder(line.before)} → {_quote_or_use_placeholder(line.after)}"
            for line in self.changed_fields
        )
        return f"{self.what}: {self.did}{f' ({changes})' if changes else ''}"


def describe_change(change: Change, *, password: bool = False) -> ChangeDescription:
    """Describe an access change. `password` is true if the user gets a new password."""
    before, after = change.before, change.after
    names = list(dict.fromkeys([*(before or {}), *(after or {})]))
    lines = [FieldChange(name, _format_field_value(before, name), _format_field_value(after, name)) for name in names]
    if change.key.kind is RecordKind.USER:
        # Omit empty fields, because most users have no tags.
        lines = [line for line in lines if line.before or line.after]
    did = "created" if before is None else "deleted" if after is None else "changed"
    if change.key.kind not in {RecordKind.USER, RecordKind.VHOST}:
        did = {"created": "set", "deleted": "cleared"}.get(did, did)
    if password:
        did = f"{did}, with a new password" if before is None or before != after else "new password"
    return ChangeDescription(_describe_changed_object(change), did, tuple(lines))


def _describe_changed_object(change: Change) -> str:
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


def _format_field_value(value: Value | None, name: str) -> str | None:
    field: Any = (value or {}).get(name)
    if value is None or field is None:
        return None
    return ", ".join(map(str, field)) if isinstance(field, list) else str(field)


def _quote_or_use_placeholder(text: str | None) -> str:
    return _NONE if text is None else f"“{text}”"
