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
class Wanted:
    """Records as they are to be, and the users that get a new password."""

    records: Records
    passwords: set[str] = field(default_factory=set)


def wanted(records: Mapping[Key, Value], edits: tuple[Edit, ...], access: Access, acting: str) -> Wanted:
    """Return what the edits make of the records, one after the other. Raises EditError where one can't be done.

    `acting` is the user that Warren signs in as: the broker gives it all permissions in vhosts that it makes.
    """
    goal = Wanted(dict(records))
    for number, edit in enumerate(edits, 1):
        work = _Edits(goal, access, acting, edit, number)
        _DO[edit.operation](work)
    return goal


def possible(
    records: Mapping[Key, Value], edits: tuple[Edit, ...], access: Access, acting: str
) -> tuple[tuple[Edit, ...], list[str]]:
    """Return the edits that can be done, and a sentence for each of the others."""
    goal, kept, refused = Wanted(dict(records)), [], []
    for number, edit in enumerate(edits, 1):
        try:
            _DO[edit.operation](_Edits(goal, access, acting, edit, number))
        except EditError as error:
            refused.append(error.sentence)
        else:
            kept.append(edit)
    return tuple(kept), refused


@dataclass
class _Edits:
    """One edit at work."""

    made: Wanted
    access: Access
    acting: str
    edit: Edit
    number: int

    @property
    def user(self) -> str:
        return self.edit.user or ""

    def refuse(self, sentence: str, field: str = "") -> EditError:
        return EditError(sentence, self.number, field)

    def known_user(self) -> Key:
        key = Key(RecordKind.USER, self.user)
        if key not in self.made.records:
            raise self.refuse(f"The broker has no user {quoted(self.user)}.", "user")
        return key

    def changeable_user(self) -> Key:
        """Return the user's key; from 4.2 on the broker refuses to change protected users over HTTP."""
        key = self.known_user()
        if _PROTECTED in self.made.records[key]["tags"] and version_of(self.access.rabbitmq) >= (4, 2):
            raise self.refuse(
                f"{quoted(self.user)} has the tag protected, so the broker lets nobody change it over HTTP. "
                "Use rabbitmqctl.",
                "user",
            )
        return key

    def vhosts(self) -> list[str]:
        pattern = self.edit.vhost_pattern
        if pattern is not None:
            names = (key.vhost for key in self.made.records if key.kind is RecordKind.VHOST)
            # Only * is special here.
            glob = re.sub(r"[?\[]", r"[\g<0>]", pattern)
            matching = sorted(name for name in names if fnmatchcase(name, glob))
            if not matching:
                raise self.refuse(f"No vhost matches {quoted(pattern)}.", "vhost_pattern")
            return matching
        for name in self.edit.vhosts:
            if Key(RecordKind.VHOST, vhost=name) not in self.made.records:
                raise self.refuse(f"The broker has no vhost {quoted(name)}.", "vhost")
        return list(self.edit.vhosts)

    def check(self, name: str, expression: str) -> None:
        """Raise EditError for an expression that the broker refuses."""
        if find(expression, "x", self.access.engine).invalid:
            if self.access.engine.bounded and len(expression.encode()) > LONGEST:
                raise self.refuse(f"`{name}` is longer than {LONGEST:,} characters; the broker refuses that.", name)
            raise self.refuse(f"`{name}` {quoted(expression)} is no valid regular expression.", name)

    def drop(self, gone: Callable[[Key], bool]) -> None:
        """Delete the records whose keys pass a test."""
        for key in list(filter(gone, self.made.records)):
            del self.made.records[key]

    def set_row(self, key: Key, missing: str) -> None:
        """Set the expressions that the edit gives; the others stay, and are `missing` where there is no row yet."""
        names = EXPRESSIONS[self.edit.operation]
        now = self.made.records.get(key, {})
        expressions = {name: getattr(self.edit, name) for name in names}
        self.made.records[key] = {
            name: now.get(name, missing) if value is None else value for name, value in expressions.items()
        }

    def check_expressions(self) -> None:
        """Raise EditError where the broker refuses one that the edit gives."""
        for name in EXPRESSIONS[self.edit.operation]:
            self.check(name, getattr(self.edit, name) or "")


def _set_permissions(work: _Edits) -> None:
    work.known_user()
    work.check_expressions()
    for vhost in work.vhosts():
        work.set_row(Key(RecordKind.PERMISSIONS, work.user, vhost), missing="")


def _clear_permissions(work: _Edits) -> None:
    work.known_user()
    for vhost in work.vhosts():
        work.made.records.pop(Key(RecordKind.PERMISSIONS, work.user, vhost), None)


def _set_topic_permissions(work: _Edits) -> None:
    work.known_user()
    work.check_expressions()
    exchange = work.edit.exchange or ""
    for vhost in work.vhosts():
        if exchange and version_of(work.access.rabbitmq) >= (4, 3, 2) and work.access.exchange(vhost, exchange) is None:
            raise work.refuse(f"Vhost {quoted(vhost)} has no exchange {quoted(exchange)}.", "exchange")
        # Without topic permissions every routing key is allowed.
        work.set_row(Key(RecordKind.TOPIC_PERMISSIONS, work.user, vhost, exchange), missing=".*")


def _clear_topic_permissions(work: _Edits) -> None:
    work.known_user()
    vhosts, exchange = set(work.vhosts()), work.edit.exchange
    work.drop(
        lambda key: (
            key.kind is RecordKind.TOPIC_PERMISSIONS
            and key.user == work.user
            and key.vhost in vhosts
            and exchange in {None, key.exchange}
        )
    )


def _add_user(work: _Edits) -> None:
    key = Key(RecordKind.USER, work.user)
    if key in work.made.records:
        raise work.refuse(f"The broker has a user {quoted(work.user)} already.", "user")
    work.made.records[key] = {"tags": _tags(work.edit)}
    if not work.edit.without_password:
        work.made.passwords.add(work.user)


def _set_user_tags(work: _Edits) -> None:
    work.made.records[work.changeable_user()] = {"tags": _tags(work.edit)}


def _change_password(work: _Edits) -> None:
    work.changeable_user()
    work.made.passwords.add(work.user)


def _delete_user(work: _Edits) -> None:
    work.changeable_user()
    work.drop(lambda key: key.user == work.user)
    work.made.passwords.discard(work.user)


def _add_vhost(work: _Edits) -> None:
    described: dict[str, Any] = {
        "description": work.edit.description,
        "tags": list(work.edit.tags or ()),
        "default_queue_type": work.edit.default_queue_type,
    }
    for vhost in work.edit.vhosts:
        key = Key(RecordKind.VHOST, vhost=vhost)
        if key in work.made.records:
            raise work.refuse(f"The broker has a vhost {quoted(vhost)} already.", "vhost")
        if vhost in work.access.vhosts:
            raise work.refuse(f"Delete vhost {quoted(vhost)} in one plan, and make it anew in another.", "vhost")
        work.made.records[key] = {name: value for name, value in described.items() if value}
        # Who signs in by a token may be no user of the broker's own.
        if Key(RecordKind.USER, work.acting) in work.made.records:
            work.made.records[Key(RecordKind.PERMISSIONS, work.acting, vhost)] = EVERYTHING


def _delete_vhost(work: _Edits) -> None:
    vhosts = set(work.vhosts())
    for vhost in sorted(vhosts):
        if work.made.records[Key(RecordKind.VHOST, vhost=vhost)].get("protected"):
            raise work.refuse(f"Vhost {quoted(vhost)} is protected from deletion. Take that away first.", "vhost")
    work.drop(lambda key: key.vhost in vhosts)


def _set_user_limits(work: _Edits) -> None:
    work.known_user()
    _limit(work, Key(RecordKind.USER_LIMITS, work.user))


def _set_vhost_limits(work: _Edits) -> None:
    for vhost in work.vhosts():
        _limit(work, Key(RecordKind.VHOST_LIMITS, vhost=vhost))


def _limit(work: _Edits, key: Key) -> None:
    limits = {**work.made.records.get(key, {}), **(work.edit.limits or {})}
    limits = {name: value for name, value in limits.items() if value is not None}
    if limits:
        work.made.records[key] = limits
    else:
        work.made.records.pop(key, None)


def _tags(edit: Edit) -> list[str]:
    return sorted({tag.strip() for tag in edit.tags or ()})


_DO: Final[Mapping[str, Callable[[_Edits], None]]] = {
    "set_permissions": _set_permissions,
    "clear_permissions": _clear_permissions,
    "set_topic_permissions": _set_topic_permissions,
    "clear_topic_permissions": _clear_topic_permissions,
    "add_user": _add_user,
    "set_user_tags": _set_user_tags,
    "change_password": _change_password,
    "delete_user": _delete_user,
    "add_vhost": _add_vhost,
    "delete_vhost": _delete_vhost,
    "set_user_limits": _set_user_limits,
    "set_vhost_limits": _set_vhost_limits,
}
