"""The form that edits access: its fields for each operation, and the edit that was entered."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote, unquote

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.plans.edits import EXPRESSIONS, OPERATIONS, USER_LIMITS, VHOST_LIMITS, EditError
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.registry.models import Broker

# The operations by what a person thinks of, each with its button.
GROUPS: Final = (
    (
        "Permissions",
        (
            ("set_permissions", "Set permissions"),
            ("clear_permissions", "Clear permissions"),
            ("set_topic_permissions", "Set topic permissions"),
            ("clear_topic_permissions", "Clear topic permissions"),
        ),
    ),
    (
        "Users",
        (
            ("add_user", "Add a user"),
            ("set_user_tags", "Set tags"),
            ("change_password", "New password"),
            ("set_user_limits", "Set user limits"),
            ("delete_user", "Delete a user"),
        ),
    ),
    (
        "Vhosts",
        (
            ("add_vhost", "Add a vhost"),
            ("set_vhost_limits", "Set vhost limits"),
            ("delete_vhost", "Delete a vhost"),
        ),
    ),
)
TITLES: Final = {operation: title for _, listed in GROUPS for operation, title in listed}
_EXPRESSION: Final = "A regular expression. Blank: nothing."
_MOST_NAMES: Final = 1_000
_KEYS: Final = ("user", "vhost", "exchange")


@dataclass(frozen=True, slots=True)
class Field:
    """One field. `names` is the id of a list of suggestions; `rows`: a text area; `choices`: value and words."""

    name: str
    label: str
    value: str
    hint: str = ""
    example: str = ""
    names: str = ""
    rows: int = 0
    error: str = ""
    choices: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class EditForm:
    """The form of one operation.

    `keys` name what is edited, `only` which permission of it, `values` what it is to be; `more`: fields for many vhosts
    at once, folded until one is filled.
    """

    operation: str
    title: str
    keys: tuple[Field, ...]
    only: Field | None
    values: tuple[Field, ...]
    more: tuple[Field, ...]
    users: tuple[str, ...]
    vhosts: tuple[str, ...]

    @property
    def loads(self) -> bool:
        """The values hang on the keys: they are what the broker has for them."""
        return bool(self.values) and not self.operation.startswith("add_")

    @property
    def of(self) -> str:
        """The keys that the values are shown for."""
        return "/".join(quote(field.value, safe="") for field in self.keys)

    @property
    def fields(self) -> tuple[Field, ...]:
        """All that are always there."""
        return (*self.keys, *self.values)

    @property
    def opened(self) -> bool:
        """A field for many vhosts is filled."""
        return any(field.value or field.error for field in self.more)


def form(broker: Broker, operation: str, entered: Mapping[str, str], errors: Mapping[str, str]) -> EditForm:
    """Return the form of an operation, with what was entered, else with what the broker has now."""
    records = stored_records(broker)
    needed, possible = OPERATIONS[operation]
    now = _now(records, operation, entered)
    fields: list[Field] = []
    for name in (*needed, *possible):
        if name == "limits":
            limits = USER_LIMITS if operation == "set_user_limits" else VHOST_LIMITS
            fields += [_limit(limit, entered, now, errors) for limit in limits]
        else:
            fields.append(_field(name, operation, entered, now, errors))
    more = _more(operation, entered, errors) if "vhost" in needed else ()
    return EditForm(
        operation,
        TITLES[operation],
        tuple(field for field in fields if field.name in _KEYS),
        _only(operation, entered) if operation in EXPRESSIONS else None,
        tuple(field for field in fields if field.name not in _KEYS),
        more,
        _names(records, RecordKind.USER, "user"),
        _names(records, RecordKind.VHOST, "vhost"),
    )


def values_now(broker: Broker, operation: str, entered: Mapping[str, str]) -> EditForm | None:
    """Return the form with what the broker has for the keys that were entered; None while one is missing."""
    needed, _ = OPERATIONS[operation]
    keys: dict[str, str] = {name: entered.get(name, "") for name in _KEYS if name in needed}
    if not all(value for name, value in keys.items() if name != "exchange"):
        return None
    filled = form(broker, operation, keys, {})
    return filled if filled.loads else None


def values_in_form(broker: Broker, operation: str, of: str) -> dict[str, str]:
    """Return the values that the form showed for the keys that it names as `of`."""
    needed, _ = OPERATIONS[operation]
    names = [name for name in _KEYS if name in needed]
    keys: dict[str, str] = dict(zip(names, map(unquote, of.split("/")), strict=False))
    filled = values_now(broker, operation, keys)
    return {field.name: field.value for field in filled.values} if filled else {}


def edit_of(operation: str, entered: Mapping[str, str]) -> dict[str, Any]:
    """Return the edit that was entered, as JSON for `edits_of`. Raises EditError for a limit that is no number."""
    needed, possible = OPERATIONS[operation]
    edit: dict[str, Any] = {"operation": operation}
    expressions = EXPRESSIONS.get(operation, ())
    only = entered.get("only", "")
    changing = (only,) if only in expressions else expressions
    for name in (*needed, *possible):
        value = entered.get(name, "")
        if name == "vhost":
            edit |= _vhosts(entered)
        elif name == "limits":
            edit["limits"] = _limits(operation, entered)
        elif name == "without_password":
            edit |= {name: True} if value else {}
        elif name == "tags":
            edit["tags"] = [tag.strip() for tag in value.split(",") if tag.strip()]
        elif name in expressions:
            # Blank is an expression too: it allows nothing.
            edit |= {name: value.replace("\r", "")} if name in changing else {}
        elif value or name in needed:
            edit[name] = value.replace("\r", "")
    return edit


def stored_records(broker: Broker) -> Records:
    """Return the records of a broker as they were read last, none where they never were."""
    row = AccessSeen.objects.filter(broker=broker, at_ms__isnull=False).first()
    return history.unpack(bytes(row.records)) if row else {}


def read_problem(broker: Broker) -> str:
    """Return why a broker's access could not be read the last time; empty where it was."""
    return AccessSeen.objects.filter(broker=broker).values_list("problem", flat=True).first() or ""


def _vhosts(entered: Mapping[str, str]) -> dict[str, Any]:
    if entered.get("vhost_pattern"):
        return {"vhost_pattern": entered["vhost_pattern"]}
    listed = [line for line in entered.get("vhosts", "").replace("\r", "").split("\n") if line.strip()]
    vhost = entered.get("vhost", "")
    names = list(dict.fromkeys([*([vhost] if vhost else []), *listed]))
    return {"vhost": names[0] if len(names) == 1 else names or vhost}


def _limits(operation: str, entered: Mapping[str, str]) -> dict[str, Any]:
    names = USER_LIMITS if operation == "set_user_limits" else VHOST_LIMITS
    limits: dict[str, Any] = {}
    for name in names:
        text = entered.get(name, "").strip().replace(",", "")
        if text and not (text.isascii() and text.isdigit()):
            raise EditError("Enter a whole number, or leave it blank for no limit.", field=name)
        limits[name] = int(text) if text else None
    return limits


def _now(records: Records, operation: str, entered: Mapping[str, str]) -> Value:
    """Return the values that the form begins with."""
    user, vhost = entered.get("user", ""), entered.get("vhost", "")
    keys = {
        "set_permissions": Key(RecordKind.PERMISSIONS, user, vhost),
        "set_topic_permissions": Key(RecordKind.TOPIC_PERMISSIONS, user, vhost, entered.get("exchange", "")),
        "set_user_tags": Key(RecordKind.USER, user),
        "set_user_limits": Key(RecordKind.USER_LIMITS, user),
        "set_vhost_limits": Key(RecordKind.VHOST_LIMITS, vhost=vhost),
    }
    if operation == "set_topic_permissions" and user and vhost and entered.get("exchange"):
        # Without topic permissions every routing key is allowed.
        return records.get(keys[operation], {"write": ".*", "read": ".*"})
    return records.get(keys[operation], {}) if operation in keys else {}


def _field(name: str, operation: str, entered: Mapping[str, str], now: Value, errors: Mapping[str, str]) -> Field:
    label, hint, example, names = _LABELS[name]
    if name == "tags" and operation == "add_vhost":
        hint, example = "With commas between.", ""
    if name == "exchange" and operation == "clear_topic_permissions":
        hint = "Blank: all exchanges."
    if operation.startswith("add_"):
        names = ""
    if name == "without_password":
        choices = (("", "A password"), ("yes", "No password"))
        return Field(name, label, entered.get(name, ""), hint, choices=choices, error=errors.get(name, ""))
    current = now.get(name, "")
    value = entered.get(name, ", ".join(current) if isinstance(current, list) else str(current))
    return Field(name, label, value, hint, example, names, error=errors.get(name, ""))


def _limit(name: str, entered: Mapping[str, str], now: Value, errors: Mapping[str, str]) -> Field:
    # A limit below zero is none.
    current = now.get(name)
    value = entered.get(name, "" if current is None or current < 0 else str(current))
    what = name.removeprefix("max-")
    return Field(name, f"Most {what}", value, "Blank: no limit. 0 refuses all.", error=errors.get(name, ""))


def _only(operation: str, entered: Mapping[str, str]) -> Field:
    names = EXPRESSIONS[operation]
    every = f"{', '.join(names[:-1])} and {names[-1]}".capitalize()
    choices = (("", every), *((name, f"Only {name}") for name in names))
    hint = "With only one of them, the others stay as they are in each vhost."
    return Field("only", "Change", entered.get("only", ""), hint, choices=choices)


def _more(operation: str, entered: Mapping[str, str], errors: Mapping[str, str]) -> tuple[Field, ...]:
    vhosts = Field("vhosts", "More vhosts", entered.get("vhosts", ""), "One a line.", rows=4)
    if operation == "add_vhost":
        return (vhosts,)
    value, error = entered.get("vhost_pattern", ""), errors.get("vhost_pattern", "")
    hint = "In place of names. * stands for any characters."
    return (vhosts, Field("vhost_pattern", "All vhosts that match", value, hint, "tenant-*", error=error))


def _names(records: Records, kind: RecordKind, field: str) -> tuple[str, ...]:
    return tuple(sorted(getattr(key, field) for key in records if key.kind is kind)[:_MOST_NAMES])


# Label, hint, example, suggestions.
_LABELS: Final = {
    "user": ("User", "", "", "access-users"),
    "vhost": ("Vhost", "", "", "access-vhosts"),
    "exchange": ("Exchange", "A topic exchange.", "amq.topic", ""),
    "configure": ("Configure", _EXPRESSION, "", ""),
    "write": ("Write", _EXPRESSION, "", ""),
    "read": ("Read", _EXPRESSION, "", ""),
    "tags": (
        "Tags",
        "administrator, monitoring, policymaker or management, with commas between. Blank: none.",
        "",
        "",
    ),
    "without_password": ("Signs in with", "Without a password: by a certificate, or in another way.", "", ""),
    "description": ("Description", "", "", ""),
    "default_queue_type": ("Default queue type", "classic, quorum or stream. Blank: the broker's default.", "", ""),
}
