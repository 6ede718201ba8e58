"""The form that edits access: its fields for each operation, and the edit that was entered."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote, unquote

from django import forms

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.plans.edits import EXPRESSIONS, OPERATIONS, USER_LIMITS, VHOST_LIMITS, Edit, EditError, edits_of
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.registry.models import Broker
from dashboard.forms.base import Form
from dashboard.forms.fields import Choice, Name, WholeNumber

# The title of each operation, by the tab that offers it.
_TABS: Final = {
    "access": {
        "set_permissions": "Set permissions",
        "clear_permissions": "Clear permissions",
        "set_topic_permissions": "Set topic permissions",
        "clear_topic_permissions": "Clear topic permissions",
    },
    "access_users": {
        "add_user": "Add user",
        "set_user_tags": "Set tags",
        "change_password": "Change password",
        "set_user_limits": "Set user limits",
        "delete_user": "Delete user",
    },
    "access_vhosts": {"add_vhost": "Add vhost", "set_vhost_limits": "Set vhost limits", "delete_vhost": "Delete vhost"},
}
TITLES: Final = {operation: title for titles in _TABS.values() for operation, title in titles.items()}
_EXPRESSION: Final = "Regular expression. Leave blank to deny this permission."
_MOST_NAMES: Final = 1_000
_KEYS: Final = ("user", "vhost", "exchange")
_MANY_VHOSTS: Final = ("vhosts", "vhost_pattern")
_LIMITS: Final = {"set_user_limits": USER_LIMITS, "set_vhost_limits": VHOST_LIMITS}
_NOT_A_LIMIT: Final = "Enter a whole number, or leave it blank for no limit."


class AccessEditForm(Form):
    """One operation's fields, with what was entered, else with what the broker has. Validation sets `edits`.

    Key fields name what is edited, and value fields say what it becomes.
    """

    user = Name("User", attrs={"list": "access-users"})
    vhost = Name("Vhost", attrs={"list": "access-vhosts"})
    exchange = Name("Exchange", "Must be a topic exchange.", example="amq.topic")
    only = Choice("Permissions to change", "Only the selected permissions are changed in each vhost.")
    configure = Name("Configure", _EXPRESSION)
    write = Name("Write", _EXPRESSION)
    read = Name("Read", _EXPRESSION)
    tags = Name("Tags", "Comma-separated: administrator, monitoring, policymaker or management. Leave blank for none.")
    without_password = Choice(
        "Authentication",
        "A user without a password must authenticate another way, such as with a client certificate.",
        choices=[("", "Password"), ("yes", "No password")],
    )
    description = Name("Description")
    default_queue_type = Name("Default queue type", "classic, quorum or stream. Leave blank for the broker's default.")
    vhosts = Name("More vhosts", "One per line.", widget=forms.Textarea({"rows": 4, "cols": False}))
    vhost_pattern = Name(
        "Vhost pattern",
        "Enter a pattern instead of listing vhost names above. Use “*” to match any text.",
        example="tenant-*",
    )

    edits: tuple[Edit, ...]

    def __init__(self, records: Records, operation: str, entered: Mapping[str, str], *, posted: bool = False) -> None:
        self.records, self.operation, self.title = records, operation, TITLES[operation]
        needed, possible = OPERATIONS[operation]
        names = [name for name in (*needed, *possible, *_LIMITS.get(operation, ())) if name != "limits"]
        self.keys = {name: entered.get(name, "") for name in names if name in _KEYS}
        self.value_names = [name for name in names if name not in _KEYS]
        # Whether the value fields show what the broker has for the keys.
        self.loads = bool(self.value_names) and not operation.startswith("add_")
        values = self._current(self.keys) | dict(entered)
        if posted and self.has_current and entered.get("of") != self.of:
            # Submitted before the values for these keys were loaded: blank and unchanged fields get them now.
            keys = dict(zip(self.keys, map(unquote, entered.get("of", "").split("/")), strict=False))
            shown, current = self._current(keys), self._current(self.keys)
            values |= {name: text for name, text in current.items() if entered.get(name, "") in {"", shown[name]}}
        super().__init__(values if posted else None, initial=values)
        names += ["only"] if operation in EXPRESSIONS else []
        names += (["vhosts"] if operation == "add_vhost" else _MANY_VHOSTS) if "vhost" in needed else []
        self.fields = {name: self.fields.get(name) or _limit_field(name) for name in names}
        self._adapt_fields()

    def _adapt_fields(self) -> None:
        if self.operation.startswith("add_"):
            for name in self.keys:
                del self.fields[name].widget.attrs["list"]
        if self.operation == "add_vhost":
            self.fields["tags"].help_text = "Comma-separated."
        if self.operation == "clear_topic_permissions":
            self.fields["exchange"].help_text = "Leave blank for all exchanges."
        if isinstance(only := self.fields.get("only"), Choice):
            names = EXPRESSIONS[self.operation]
            every = f"{', '.join(names[:-1])} and {names[-1]}".capitalize()
            only.choices = [("", every), *((name, f"Only {name}") for name in names)]

    @property
    def tab(self) -> str:
        """The URL name of the tab that offers this operation."""
        return next(f"pages:{name}" for name, titles in _TABS.items() if self.operation in titles)

    @property
    def has_current(self) -> bool:
        """Whether enough keys are entered to load the broker's values."""
        return self.loads and all(value for name, value in self.keys.items() if name != "exchange")

    @property
    def of(self) -> str:
        """The keys that the values are shown for."""
        return "/".join(quote(value, safe="") for value in self.keys.values())

    @property
    def groups(self) -> dict[str, list[forms.BoundField]]:
        """The fields by their place on the page."""
        groups = {"key": self.keys, "only": ["only"], "value": self.value_names, "more": _MANY_VHOSTS}
        return {group: [self[name] for name in names if name in self.fields] for group, names in groups.items()}

    @property
    def opened(self) -> bool:
        """Whether a field for many vhosts is filled or has an error."""
        return any(field.value() or field.errors for field in self.groups["more"])

    @property
    def suggestions(self) -> dict[str, list[str]]:
        """The names of the broker's users and vhosts, by the ID of their datalist."""
        users = sorted(key.user for key in self.records if key.kind is RecordKind.USER)
        vhosts = sorted(key.vhost for key in self.records if key.kind is RecordKind.VHOST)
        return {"access-users": users[:_MOST_NAMES], "access-vhosts": vhosts[:_MOST_NAMES]}

    def clean(self) -> None:
        """Check the edit as the API does."""
        if not self.errors:
            try:
                self.edits = edits_of([self.as_json()])
            except EditError as error:
                self.add_problems({error.field: error.sentence})

    def as_json(self) -> dict[str, Any]:
        """Return the cleaned values as an edit of the API."""
        needed, possible = OPERATIONS[self.operation]
        edit: dict[str, Any] = {"operation": self.operation}
        for name in (*needed, *possible):
            value = self.cleaned_data.get(name, "")
            if name == "vhost":
                edit |= _vhosts(self.cleaned_data)
            elif name == "limits":
                edit["limits"] = {limit: self.cleaned_data[limit] for limit in _LIMITS[self.operation]}
            elif name == "without_password":
                edit |= {name: True} if value else {}
            elif name == "tags":
                edit["tags"] = [tag.strip() for tag in value.split(",") if tag.strip()]
            elif name in EXPRESSIONS.get(self.operation, ()):
                # Blank is an expression too: it allows nothing.
                edit |= {name: value.replace("\r", "")} if self.cleaned_data["only"] in {"", name} else {}
            elif value or name in needed:
                edit[name] = value.replace("\r", "")
        return edit

    def _current(self, keys: Mapping[str, str]) -> dict[str, str]:
        """Return the text of each value field for what the broker has."""
        record = _now(self.records, self.operation, keys)
        return {name: _show(record.get(name)) for name in self.value_names}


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


def _show(value: object) -> str:
    if value is None or (isinstance(value, int) and value < 0):  # a negative limit is no limit
        return ""
    return ", ".join(value) if isinstance(value, list) else str(value)


def _limit_field(name: str) -> WholeNumber:
    label, errors = f"Max {name.removeprefix('max-')}", dict.fromkeys(("invalid", "min_value"), _NOT_A_LIMIT)
    return WholeNumber(label, "Leave blank for no limit. 0 allows none.", mono=True, min_value=0, error_messages=errors)
