"""Computes the users, vhosts and permissions that a broker should have after a list of edits."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Final

from brokers.access.plans.edits import EXPRESSIONS, Edit, EditError
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.rabbitmq.errors import quote_name
from brokers.rabbitmq.permissions.expression import LONGEST, match_expression
from brokers.rabbitmq.permissions.findings import suggest_valid_expression
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.versions import parse_version_or_newest

EVERYTHING: Final[Value] = {"configure": ".*", "write": ".*", "read": ".*"}
_PROTECTED: Final = "protected"


@dataclass
class Goal:
    records: Records
    passwords: set[str] = field(default_factory=set)


def compute_target_state(
    records: Mapping[Key, Value], edits: tuple[Edit, ...], access: AccessIndex, acting: str
) -> Goal:
    """Apply the edits in order to a copy of the records. Raises EditError if an edit is invalid.

    `acting` is the user that will make the changes. RabbitMQ gives it full permissions in each vhost that it creates.
    """
    goal = Goal(dict(records))
    for number, edit in enumerate(edits, 1):
        _EditApplier(goal, access, acting, edit, number).apply()
    return goal


def filter_valid_edits(
    records: Mapping[Key, Value], edits: tuple[Edit, ...], access: AccessIndex, acting: str
) -> tuple[tuple[Edit, ...], list[str]]:
    """Return the valid edits, and an error message for each invalid one."""
    goal, kept, refused = Goal(dict(records)), [], []
    for number, edit in enumerate(edits, 1):
        try:
            _EditApplier(goal, access, acting, edit, number).apply()
        except EditError as error:
            refused.append(error.detail)
        else:
            kept.append(edit)
    return tuple(kept), refused


@dataclass
class _EditApplier:
    goal: Goal
    access: AccessIndex
    acting: str
    edit: Edit
    number: int

    def apply(self) -> None:
        """Apply the edit in memory, without changing the broker. Raises EditError if it is invalid."""
        getattr(self, self.edit.operation)()

    @property
    def user(self) -> str:
        return self.edit.user or ""

    def build_error(self, detail: str, field: str = "") -> EditError:
        return EditError(detail, self.number, field)

    def require_existing_user(self) -> Key:
        key = Key(RecordKind.USER, self.user)
        if key not in self.goal.records:
            raise self.build_error(f"The broker has no user {quote_name(self.user)}.", "user")
        return key

    def require_unprotected_user(self) -> Key:
        """Raise EditError for a user with the `protected` tag, which RabbitMQ 4.2 and later can't change over HTTP."""
        key = self.require_existing_user()
        if _PROTECTED in self.goal.records[key]["tags"] and parse_version_or_newest(self.access.rabbitmq) >= (4, 2):
            raise self.build_error(
                f"{quote_name(self.user)} has the protected tag and can't be changed over HTTP. "
                "Use rabbitmqctl, or contact your hosting provider.",
                "user",
            )
        return key

    def resolve_vhosts(self) -> list[str]:
        pattern = self.edit.vhost_pattern
        if pattern is not None:
            names = (key.vhost for key in self.goal.records if key.kind is RecordKind.VHOST)
            # Only * is special here.
            glob = re.sub(r"[?\[]", r"[\g<0>]", pattern)
            matching = sorted(name for name in names if fnmatchcase(name, glob))
            if not matching:
                raise self.build_error(f"No vhost matches {quote_name(pattern)}.", "vhost_pattern")
            return matching
        for name in self.edit.vhosts:
            if Key(RecordKind.VHOST, vhost=name) not in self.goal.records:
                raise self.build_error(f"The broker has no vhost {quote_name(name)}.", "vhost")
        return list(self.edit.vhosts)

    def validate_permission_regex(self, name: str, expression: str) -> None:
        """Raise EditError if the broker would reject this permission regex."""
        if match_expression(expression, "x", self.access.engine).invalid:
            if self.access.engine.bounded and len(expression.encode()) > LONGEST:
                raise self.build_error(
                    f"The {name} pattern is longer than RabbitMQ's limit of {LONGEST:,} characters.", name
                )
            fix = suggest_valid_expression(expression, self.access.engine)
            advice = f" Did you mean {quote_name(fix, LONGEST)}?" if fix else ""
            raise self.build_error(
                f"The {name} pattern {quote_name(expression)} is not a valid regular expression.{advice}", name
            )

    def create_user(self, name: str, tags: list[str], field: str) -> None:
        key = Key(RecordKind.USER, name)
        if key in self.goal.records:
            raise self.build_error(f"User {quote_name(name)} already exists.", field)
        self.goal.records[key] = {"tags": tags}
        if not self.edit.without_password:
            self.goal.passwords.add(name)

    def delete_records(self, gone: Callable[[Key], bool]) -> None:
        for key in list(filter(gone, self.goal.records)):
            del self.goal.records[key]

    def set_permission_patterns(self, key: Key, missing: str) -> None:
        """Patterns that the edit omits stay unchanged. For a new permission, they default to `missing`."""
        names = EXPRESSIONS[self.edit.operation]
        now = self.goal.records.get(key, {})
        expressions = {name: getattr(self.edit, name) for name in names}
        self.goal.records[key] = {
            name: now.get(name, missing) if value is None else value for name, value in expressions.items()
        }

    def validate_permission_regexes(self) -> None:
        """Raise EditError if the broker would reject any permission regex in the edit."""
        for name in EXPRESSIONS[self.edit.operation]:
            self.validate_permission_regex(name, getattr(self.edit, name) or "")

    # The operations, named as in `edits.OPERATIONS`.

    def set_permissions(self) -> None:
        self.require_existing_user()
        self.validate_permission_regexes()
        for vhost in self.resolve_vhosts():
            self.set_permission_patterns(Key(RecordKind.PERMISSIONS, self.user, vhost), missing="")

    def clear_permissions(self) -> None:
        self.require_existing_user()
        for vhost in self.resolve_vhosts():
            self.goal.records.pop(Key(RecordKind.PERMISSIONS, self.user, vhost), None)

    def set_topic_permissions(self) -> None:
        self.require_existing_user()
        self.validate_permission_regexes()
        exchange = self.edit.exchange or ""
        for vhost in self.resolve_vhosts():
            if (
                exchange
                and parse_version_or_newest(self.access.rabbitmq) >= (4, 3, 2)
                and self.access.get_exchange(vhost, exchange) is None
            ):
                raise self.build_error(f"Vhost {quote_name(vhost)} has no exchange {quote_name(exchange)}.", "exchange")
            # Without topic permissions every routing key is allowed.
            self.set_permission_patterns(Key(RecordKind.TOPIC_PERMISSIONS, self.user, vhost, exchange), missing=".*")

    def clear_topic_permissions(self) -> None:
        self.require_existing_user()
        vhosts, exchange = set(self.resolve_vhosts()), self.edit.exchange
        self.delete_records(
            lambda key: (
                key.kind is RecordKind.TOPIC_PERMISSIONS
                and key.user == self.user
                and key.vhost in vhosts
                and exchange in {None, key.exchange}
            )
        )

    def add_user(self) -> None:
        self.create_user(self.user, _normalize_tags(self.edit), "user")

    def copy_user(self) -> None:
        source, name = self.require_existing_user(), self.edit.new_user or ""
        # A protected copy couldn't be undone or retired over HTTP.
        self.create_user(name, [tag for tag in self.goal.records[source]["tags"] if tag != _PROTECTED], "new_user")
        for key, value in list(self.goal.records.items()):
            if key.user == self.user and key != source:
                self.goal.records[key._replace(user=name)] = value

    def set_user_tags(self) -> None:
        self.goal.records[self.require_unprotected_user()] = {"tags": _normalize_tags(self.edit)}

    def change_password(self) -> None:
        self.require_unprotected_user()
        self.goal.passwords.add(self.user)

    def delete_user(self) -> None:
        self.require_unprotected_user()
        self.delete_records(lambda key: key.user == self.user)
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
                raise self.build_error(f"Vhost {quote_name(vhost)} already exists.", "vhost")
            if vhost in self.access.vhosts:
                raise self.build_error(f"Use separate plans to delete and recreate vhost {quote_name(vhost)}.", "vhost")
            self.goal.records[key] = {name: value for name, value in described.items() if value}
            # A user that signs in with a token may not exist in the broker's internal database.
            if Key(RecordKind.USER, self.acting) in self.goal.records:
                self.goal.records[Key(RecordKind.PERMISSIONS, self.acting, vhost)] = EVERYTHING

    def delete_vhost(self) -> None:
        vhosts = set(self.resolve_vhosts())
        for vhost in sorted(vhosts):
            if self.goal.records[Key(RecordKind.VHOST, vhost=vhost)].get("protected"):
                raise self.build_error(
                    f"Vhost {quote_name(vhost)} is protected from deletion. Disable deletion protection first.", "vhost"
                )
        self.delete_records(lambda key: key.vhost in vhosts)

    def set_user_limits(self) -> None:
        self.require_existing_user()
        self.set_limits(Key(RecordKind.USER_LIMITS, self.user))

    def set_vhost_limits(self) -> None:
        for vhost in self.resolve_vhosts():
            self.set_limits(Key(RecordKind.VHOST_LIMITS, vhost=vhost))

    def set_limits(self, key: Key) -> None:
        limits = {**self.goal.records.get(key, {}), **(self.edit.limits or {})}
        limits = {name: value for name, value in limits.items() if value is not None}
        if limits:
            self.goal.records[key] = limits
        else:
            self.goal.records.pop(key, None)


def _normalize_tags(edit: Edit) -> list[str]:
    return sorted({tag.strip() for tag in edit.tags or ()})
