"""Parses and validates the JSON edits of a plan. Operations use rabbitmqctl's command names."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from brokers.core.text.field_errors import describe_msgspec_error
from brokers.rabbitmq.errors import quote_name
from brokers.rabbitmq.management.urls import UNNAMEABLE

# The required and optional fields of each operation.
_VHOSTS: Final = "vhost"
OPERATIONS: Final[Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "set_permissions": (("user", _VHOSTS), ("configure", "write", "read")),
    "clear_permissions": (("user", _VHOSTS), ()),
    "set_topic_permissions": (("user", _VHOSTS, "exchange"), ("write", "read")),
    "clear_topic_permissions": (("user", _VHOSTS), ("exchange",)),
    "add_user": (("user",), ("tags", "without_password")),
    "copy_user": (("user", "new_user"), ("without_password",)),
    "set_user_tags": (("user", "tags"), ()),
    "change_password": (("user",), ()),
    "delete_user": (("user",), ()),
    "add_vhost": ((_VHOSTS,), ("description", "tags", "default_queue_type")),
    "delete_vhost": ((_VHOSTS,), ()),
    "set_user_limits": (("user", "limits"), ()),
    "set_vhost_limits": ((_VHOSTS, "limits"), ()),
}
# At least one of these is required. Omitted expressions keep their current value.
EXPRESSIONS: Final[Mapping[str, tuple[str, ...]]] = {
    "set_permissions": ("configure", "write", "read"),
    "set_topic_permissions": ("write", "read"),
}
USER_LIMITS: Final = ("max-connections", "max-channels")
VHOST_LIMITS: Final = ("max-connections", "max-queues")
MOST_EDITS: Final = 1_000
# Passwords are generated during the request, because they are shown only to the user who applies the plan.
MOST_PASSWORDS: Final = 200
_WITH_PASSWORD: Final = frozenset({"add_user", "copy_user", "change_password"})
# The length limit of an AMQP short string.
_LONGEST_NAME: Final = 255
_LARGEST_LIMIT: Final = 2**53


class Edit(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One operation in a plan, with its arguments.

    - `vhost`: one or more vhost names.
    - `vhost_pattern`: selects every matching vhost.
    - `new_user`: the name of the copy of `user`.
    - `without_password`: creates a user without a password, for example for certificate authentication.
    """

    operation: str
    user: str | None = None
    vhost: str | tuple[str, ...] | None = None
    vhost_pattern: str | None = None
    exchange: str | None = None
    configure: str | None = None
    write: str | None = None
    read: str | None = None
    tags: tuple[str, ...] | None = None
    limits: dict[str, int | None] | None = None
    description: str | None = None
    default_queue_type: str | None = None
    without_password: bool | None = None
    new_user: str | None = None

    @property
    def vhosts(self) -> tuple[str, ...]:
        """The explicitly named vhosts."""
        return (self.vhost,) if isinstance(self.vhost, str) else self.vhost or ()


class EditError(Exception):
    """An edit is invalid. `number` is its 1-based position, or 0 if the error concerns the whole plan."""

    def __init__(self, detail: str, number: int = 0, field: str = "") -> None:
        super().__init__(f"Edit {number}: {detail}" if number else detail)
        self.detail = detail
        self.number = number
        self.field = field


def parse_edits(document: Any, max_edits: int = MOST_EDITS) -> tuple[Edit, ...]:
    """Parse edits from `{"edits": [{"operation": …}, …]}` or a bare list. Raises EditError."""
    listed = document.get("edits") if isinstance(document, Mapping) else document
    if isinstance(document, Mapping) and set(document) - {"edits"}:
        strange = min(set(document) - {"edits"})
        raise EditError(f"A plan has no field {quote_name(str(strange))}, only `edits`.")
    if not isinstance(listed, Sequence) or isinstance(listed, str) or not listed:
        raise EditError('A plan is a JSON object with a list of edits: {"edits": [{"operation": "add_user", …}]}.')
    if len(listed) > max_edits:
        raise EditError(
            f"A plan can have at most {max_edits:,} edits. Use `vhost_pattern` to cover many vhosts with one edit."
        )
    edits = tuple(_parse_edit(fields, number) for number, fields in enumerate(listed, 1))
    if sum(edit.operation in _WITH_PASSWORD and not edit.without_password for edit in edits) > MOST_PASSWORDS:
        raise EditError(f"A plan can generate at most {MOST_PASSWORDS} passwords. Split it into several plans.")
    return edits


def _parse_edit(fields: Any, number: int) -> Edit:
    try:
        edit = msgspec.convert(fields, Edit)
    except msgspec.ValidationError as error:
        raise EditError(describe_msgspec_error(error), number) from error
    if edit.operation not in OPERATIONS:
        raise EditError(
            f"There is no operation {quote_name(edit.operation)}. Valid operations: {', '.join(OPERATIONS)}.",
            number,
            "operation",
        )
    needed, possible = OPERATIONS[edit.operation]
    for name in Edit.__struct_fields__[1:]:
        place = _VHOSTS if name == "vhost_pattern" else name
        if getattr(edit, name) is not None and place not in {*needed, *possible}:
            raise EditError(f"{edit.operation} does not accept `{name}`.", number, name)
    missing = [name for name in needed if getattr(edit, name) is None]
    if _VHOSTS in missing and edit.vhost_pattern is not None and edit.operation != "add_vhost":
        missing.remove(_VHOSTS)
    if missing:
        raise EditError(f"{edit.operation} needs `{'`, `'.join(missing)}`.", number, missing[0])
    expressions = EXPRESSIONS.get(edit.operation, ())
    if expressions and all(getattr(edit, name) is None for name in expressions):
        listed = f"`{'`, `'.join(expressions[:-1])}` or `{expressions[-1]}`"
        raise EditError(f"{edit.operation} needs {listed}.", number, expressions[0])
    if edit.vhost is not None and edit.vhost_pattern is not None:
        raise EditError("Send `vhost` or `vhost_pattern`, not both.", number, "vhost_pattern")
    _validate_names(edit, number)
    _validate_limits(edit, number)
    return edit


def _validate_names(edit: Edit, number: int) -> None:
    named = [("user", edit.user), *(("vhost", vhost) for vhost in edit.vhosts), ("exchange", edit.exchange or None)]
    named.append(("new_user", edit.new_user))
    if edit.operation == "set_topic_permissions" and not edit.exchange:
        detail = "Enter a topic exchange. Topic permissions on the default exchange have no effect."
        raise EditError(detail, number, "exchange")
    if edit.vhost == ():
        raise EditError("`vhost` is an empty list.", number, "vhost")
    for field, name in named:
        problem = "" if name is None else _get_name_error(field.replace("_", " "), name)
        if problem:
            raise EditError(problem, number, field)
    for text in (*(name for _, name in named), edit.configure, edit.write, edit.read, edit.description):
        if text and any(letter == "\0" or "\ud800" <= letter <= "\udfff" for letter in text):
            raise EditError("A value contains a character that RabbitMQ can't store (NUL or a lone surrogate).", number)
    for tag in edit.tags or ():
        if not tag.strip() or "," in tag:
            raise EditError(f"{quote_name(tag)} is not a valid tag. A tag is one word without commas.", number, "tags")


def _get_name_error(field: str, name: str) -> str:
    if not name:
        return f"The {field} name is empty."
    if name in UNNAMEABLE:
        return (
            f"The management API treats the name {quote_name(name)} as a path, so Warren can't change it. "
            "Use rabbitmqctl, or contact your hosting provider."
        )
    if len(name.encode(errors="replace")) > _LONGEST_NAME:
        return f"The {field} name is longer than {_LONGEST_NAME} bytes."
    return ""


def _validate_limits(edit: Edit, number: int) -> None:
    possible = USER_LIMITS if edit.operation == "set_user_limits" else VHOST_LIMITS
    for name, value in (edit.limits or {}).items():
        if name not in possible:
            raise EditError(f"There is no limit {quote_name(name)}. Valid limits: {', '.join(possible)}.", number)
        if value is not None and not 0 <= value <= _LARGEST_LIMIT:
            raise EditError(f"{name} must be 0 or greater. Use null to remove the limit.", number, "limits")
    if edit.limits == {}:
        raise EditError("`limits` is empty.", number, "limits")
