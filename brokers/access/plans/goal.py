"""What a broker's records would be after some edits. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Final

from brokers.access.plans.edits import EXPRESSIONS, Edit, EditError
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.rabbitmq.errors import quoted
from brokers.rabbitmq.permissions.expression import LONGEST, find, version_of
from brokers.rabbitmq.permissions.model import Access

EVERYTHING: Final[Value] = {"configure": ".*", "write": ".*", "read": ".*"}
_PROTECTED: Final = "protected"


@dataclass
class Goal:
    """Records as they are to be, and the users that get a new password."""

    records: Records
    passwords: set[str] = field(default_factory=set)


def goal_of(records: Mapping[Key, Value], edits: tuple[Edit, ...], access: Access, acting: str) -> Goal:
    """Return what the edits make of the records, one after the other. Raises EditError where one can't be done.

    `acting` is the user that Warren signs in as: the broker gives it all permissions in vhosts that it makes.
    """
    goal = Goal(dict(records))
    for number, edit in enumerate(edits, 1):
        _Editor(goal, access, acting, edit, number).apply()
    return goal


def possible_edits(
    records: Mapping[Key, Value], edits: tuple[Edit, ...], access: Access, acting: str
) -> tuple[tuple[Edit, ...], list[str]]:
    """Return the edits that can be done, and a sentence for each of the others."""
    goal, kept, refused = Goal(dict(records)), [], []
    for number, edit in enumerate(edits, 1):
        try:
            _Editor(goal, access, acting, edit, number).apply()
        except EditError as error:
            refused.append(error.sentence)
        else:
            kept.append(edit)
    return tuple(kept), refused


@dataclass
class _Editor:
    """Applies one edit to the goal."""

    goal: Goal
    access: Access
    acting: str
    edit: Edit
    number: int

    def apply(self) -> None:
        """Change the goal. Raises EditError."""
        getattr(self, self.edit.operation)()

    @property
    def user(self) -> str:
        return self.edit.user or ""

    def refuse(self, sentence: str, field: str = "") -> EditError:
        return EditError(sentence, self.number, field)

    def known_user(self) -> Key:
        key = Key(RecordKind.USER, self.user)
        if key not in self.goal.records:
            raise self.refuse(f"The broker has no user {quoted(self.user)}.", "user")
        return key

    def changeable_user(self) -> Key:
        """Return the user's key; from 4.2 on the broker refuses to change protected users over HTTP."""
        key = self.known_user()
        if _PROTECTED in self.goal.records[key]["tags"] and version_of(self.access.rabbitmq) >= (4, 2):
            raise self.refuse(
                f"{quoted(self.user)} has the protected tag and can't be changed over HTTP. Use rabbitmqctl.",
                "user",
            )
        return key

    def vhosts(self) -> list[str]:
        pattern = self.edit.vhost_pattern
        if pattern is not None:
            names = (key.vhost for key in self.goal.records if key.kind is RecordKind.VHOST)
            # Only * is special here.
            glob = re.sub(r"[?\[]", r"[\g<0>]", pattern)
            matching = sorted(name for name in names if fnmatchcase(name, glob))
            if not matching:
                raise self.refuse(f"No vhost matches {quoted(pattern)}.", "vhost_pattern")
            return matching
        for name in self.edit.vhosts:
            if Key(RecordKind.VHOST, vhost=name) not in self.goal.records:
                raise self.refuse(f"The broker has no vhost {quoted(name)}.", "vhost")
        return list(self.edit.vhosts)

    def check(self, name: str, expression: str) -> None:
        """Raise EditError for an expression that the broker refuses."""
        if find(expression, "x", self.access.engine).invalid:
            if self.access.engine.bounded and len(expression.encode()) > LONGEST:
                raise self.refuse(f"`{name}` is longer than RabbitMQ's limit of {LONGEST:,} characters.", name)
            raise self.refuse(f"`{name}` {quoted(expression)} is not a valid regular expression.", name)

    def drop(self, gone: Callable[[Key], bool]) -> None:
        """Delete the records whose keys pass a test."""
        for key in list(filter(gone, self.goal.records)):
            del self.goal.records[key]

    def set_row(self, key: Key, missing: str) -> None:
        """Set the expressions that the edit gives; the others stay, and are `missing` where there is no row yet."""
        names = EXPRESSIONS[self.edit.operation]
        now = self.goal.records.get(key, {})
        expressions = {name: getattr(self.edit, name) for name in names}
        self.goal.records[key] = {
            name: now.get(name, missing) if value is None else value for name, value in expressions.items()
        }

    def check_expressions(self) -> None:
        """Raise EditError where the broker refuses one that the edit gives."""
        for name in EXPRESSIONS[self.edit.operation]:
            self.check(name, getattr(self.edit, name) or "")

    # The operations, named as in `edits.OPERATIONS`.

    def set_permissions(self) -> None:
        self.known_user()
        self.check_expressions()
        for vhost in self.vhosts():
            self.set_row(Key(RecordKind.PERMISSIONS, self.user, vhost), missing="")

    def clear_permissions(self) -> None:
        self.known_user()
        for vhost in self.vhosts():
            self.goal.records.pop(Key(RecordKind.PERMISSIONS, self.user, vhost), None)

    def set_topic_permissions(self) -> None:
        self.known_user()
        self.check_expressions()
        exchange = self.edit.exchange or ""
        for vhost in self.vhosts():
            if (
                exchange
                and version_of(self.access.rabbitmq) >= (4, 3, 2)
                and self.access.exchange(vhost, exchange) is None
            ):
                raise self.refuse(f"Vhost {quoted(vhost)} has no exchange {quoted(exchange)}.", "exchange")
            # Without topic permissions every routing key is allowed.
            self.set_row(Key(RecordKind.TOPIC_PERMISSIONS, self.user, vhost, exchange), missing=".*")

    def clear_topic_permissions(self) -> None:
        self.known_user()
        vhosts, exchange = set(self.vhosts()), self.edit.exchange
        self.drop(
            lambda key: (
                key.kind is RecordKind.TOPIC_PERMISSIONS
                and key.user == self.user
                and key.vhost in vhosts
                and exchange in {None, key.exchange}
            )
        )

    def add_user(self) -> None:
        key = Key(RecordKind.USER, self.user)
        if key in self.goal.records:
            raise self.refuse(f"User {quoted(self.user)} already exists.", "user")
        self.goal.records[key] = {"tags": _tags(self.edit)}
        if not self.edit.without_password:
            self.goal.passwords.add(self.user)

    def set_user_tags(self) -> None:
        self.goal.records[self.changeable_user()] = {"tags": _tags(self.edit)}

    def change_password(self) -> None:
        self.changeable_user()
        self.goal.passwords.add(self.user)

    def delete_user(self) -> None:
        self.changeable_user()
        self.drop(lambda key: key.user == self.user)
        self.goal.passwords.discard(self.user)

    def add_vhost(self) -> None:
        described: dict[str, Any] = {
            "description": self.edit.description,
            "tags": list(self.edit.tags or ()),
            "default_queue_type": self.edit.default_queue_type,
        }
        for vhost in self.edit.vhosts:
            key = Key(RecordKind.VHOST, vhost=vhost)
            if key in self.goal.records:
                raise self.refuse(f"Vhost {quoted(vhost)} already exists.", "vhost")
            if vhost in self.access.vhosts:
                raise self.refuse(f"Use separate plans to delete and recreate vhost {quoted(vhost)}.", "vhost")
            self.goal.records[key] = {name: value for name, value in described.items() if value}
            # Who signs in by a token may be no user of the broker's own.
            if Key(RecordKind.USER, self.acting) in self.goal.records:
                self.goal.records[Key(RecordKind.PERMISSIONS, self.acting, vhost)] = EVERYTHING

    def delete_vhost(self) -> None:
        vhosts = set(self.vhosts())
        for vhost in sorted(vhosts):
            if self.goal.records[Key(RecordKind.VHOST, vhost=vhost)].get("protected"):
                raise self.refuse(
                    f"Vhost {quoted(vhost)} is protected from deletion. Disable deletion protection first.", "vhost"
                )
        self.drop(lambda key: key.vhost in vhosts)

    def set_user_limits(self) -> None:
        self.known_user()
        self.set_limits(Key(RecordKind.USER_LIMITS, self.user))

    def set_vhost_limits(self) -> None:
        for vhost in self.vhosts():
            self.set_limits(Key(RecordKind.VHOST_LIMITS, vhost=vhost))

    def set_limits(self, key: Key) -> None:
        limits = {**self.goal.records.get(key, {}), **(self.edit.limits or {})}
        limits = {name: value for name, value in limits.items() if value is not None}
        if limits:
            self.goal.records[key] = limits
        else:
            self.goal.records.pop(key, None)


def _tags(edit: Edit) -> list[str]:
    return sorted({tag.strip() for tag in edit.tags or ()})
