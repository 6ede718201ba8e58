"""The form for editing a broker's users, vhosts and permissions."""

import re
from collections.abc import Mapping
from typing import Any, Final

from django import forms

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.plans.edits import EXPRESSIONS, OPERATIONS, USER_LIMITS, VHOST_LIMITS, Edit, EditError, parse_edits
from brokers.access.records import Key, RecordKind, Value
from brokers.access.state import fetch_record
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Choice, Name, WholeNumber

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
        "copy_user": "Copy user",
        "set_user_tags": "Set tags",
        "change_password": "Change password",
        "set_user_limits": "Set user limits",
        "delete_user": "Delete user",
    },
    "access_vhosts": {"add_vhost": "Add vhost", "set_vhost_limits": "Set vhost limits", "delete_vhost": "Delete vhost"},
}
TITLES: Final = {operation: title for titles in _TABS.values() for operation, title in titles.items()}
_MOST_NAMES: Final = 1_000
_KEYS: Final = ("user", "vhost", "exchange")
_MANY_VHOSTS: Final = ("vhosts", "vhost_pattern")
_LIMITS: Final = {"set_user_limits": USER_LIMITS, "set_vhost_limits": VHOST_LIMITS}
_EDITED_KINDS: Final = {
    "set_permissions": RecordKind.PERMISSIONS,
    "set_topic_permissions": RecordKind.TOPIC_PERMISSIONS,
    "set_user_tags": RecordKind.USER,
    "set_user_limits": RecordKind.USER_LIMITS,
    "set_vhost_limits": RecordKind.VHOST_LIMITS,
}
_NOT_A_LIMIT: Final = "Enter a whole number, or leave it blank for no limit."


class AccessEditForm(Form):
    """The form for changing a RabbitMQ user, vhost or permission.

    It is prefilled with the broker's current values. Validation stores only the changed fields in `edits`, so that
    someone else's change to another field stays.
    """

    user = Name("User", attrs={"list": "access-users"})
    new_user = Name(
        "New user",
        "Gets the same tags, permissions and limits. To rotate a password, move the clients to the new user, then "
        "delete the old one.",
    )
    vhost = Name("Vhost", attrs={"list": "access-vhosts"})
    exchange = Name("Exchange", "Enter the name of a topic exchange.", example="amq.topic")
    only = Choice("Permissions to change")
    configure = Name("Configure", example="No access")
    write = Name("Write", example="No access")
    read = Name("Read", example="No access")
    tags = Name(
        "Tags",
        "Separate tags with commas. The tags are “administrator”, “monitoring”, “policymaker” and “management”. "
        "Leave blank for none.",
    )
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
        "You can also select vhosts with a pattern. Use “*” to match any text.",
        example="tenant-*",
    )

    edits: tuple[Edit, ...]

    def __init__(
        self, operation: str, entered: Mapping[str, str], current: Value | None, *, posted: bool = False
    ) -> None:
        """`current` has the edited object's values on the broker. If it is None, the shown values count."""
        self.operation = operation
        self.title = TITLES[operation]
        needed, possible = OPERATIONS[operation]
        names = [name for name in (*needed, *possible, *_LIMITS.get(operation, ())) if name != "limits"]
        self.keys = {name: entered.get(name, "") for name in names if name in _KEYS}
        self.value_names = [name for name in names if name not in _KEYS]
        # Whether the value fields are prefilled with the broker's current values for the keys.
        self.loads = operation in _EDITED_KINDS
        # The broker's values at the time when the form was rendered.
        shown = {name: entered.get(f"shown-{name}", "") for name in self.value_names}
        self.current = shown if current is None else {name: _format_field_value(current.get(name)) for name in shown}
        values = self.current | dict(entered)
        # A browser removes line breaks from a text field.
        self.changed = [name for name in shown if entered.get(name) not in {None, re.sub("[\r\n]", "", shown[name])}]
        if posted and self.loads:
            values |= {name: text for name, text in self.current.items() if name not in self.changed}
            if "tags" in self.changed:
                values["tags"] = _merge_tags(shown["tags"], values["tags"], self.current["tags"])
        super().__init__(values if posted else None, initial=values)
        names += ["only"] if operation in EXPRESSIONS else []
        names += (["vhosts"] if operation == "add_vhost" else _MANY_VHOSTS) if "vhost" in needed else []
        self.fields = {name: self.fields.get(name) or _build_limit_field(name) for name in names}
        self._customize_fields()

    def _customize_fields(self) -> None:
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
            only.choices = [("", "The edited fields"), ("all", every), *((name, f"Only {name}") for name in names)]

    @property
    def parent_tab_url_name(self) -> str:
        """The URL name of the tab on the Access page from which this form is opened."""
        return next(f"pages:{name}" for name, titles in _TABS.items() if self.operation in titles)

    @property
    def lists_matches(self) -> bool:
        """Whether the value fields are patterns for queue and exchange names."""
        return self.operation == "set_permissions"

    @property
    def fields_by_section(self) -> dict[str, list[forms.BoundField]]:
        groups = {"key": self.keys, "value": self.value_names, "more": (*_MANY_VHOSTS, "only")}
        return {group: [self[name] for name in names if name in self.fields] for group, names in groups.items()}

    @property
    def is_vhost_section_expanded(self) -> bool:
        """Whether a field for selecting several vhosts has a value or an error."""
        return any(field.value() or field.errors for field in self.fields_by_section["more"])

    def clean(self) -> None:
        """Validate the requested change, using the same rules as the API."""
        if not self.errors:
            try:
                self.edits = parse_edits([self.as_json()])
            except EditError as error:
                self.add_errors({error.field: error.detail})

    def as_json(self) -> dict[str, Any]:
        """Return the cleaned values in the API's JSON format for edits."""
        needed, possible = OPERATIONS[self.operation]
        edit: dict[str, Any] = {"operation": self.operation}
        saved = self._list_fields_to_save()
        for name in (*needed, *possible):
            value = self.cleaned_data.get(name, "")
            if name == "vhost":
                edit |= _parse_vhost_selection(self.cleaned_data)
            elif name == "limits":
                edit["limits"] = {limit: self.cleaned_data[limit] for limit in saved}
            elif name == "without_password":
                edit |= {name: True} if value else {}
            elif name == "tags":
                edit["tags"] = _split_tags(value)
            elif name in EXPRESSIONS.get(self.operation, ()):
                # A blank expression is valid and allows nothing.
                edit |= {name: value.replace("\r", "")} if name in saved else {}
            elif value or name in needed:
                edit[name] = value.replace("\r", "")
        return edit

    def _list_fields_to_save(self) -> list[str]:
        only = self.cleaned_data.get("only")
        if only:
            return self.value_names if only == "all" else [only]
        # An unchanged form creates a missing permission, or copies the current values to more vhosts.
        return self.changed or self.value_names


def get_edited_key(operation: str, entered: Mapping[str, str]) -> Key | None:
    """Return the record whose values the form shows, or None if there is none, or its names are incomplete."""
    names = {name: entered.get(name, "") for name in OPERATIONS[operation][0] if name in _KEYS}
    return Key(_EDITED_KINDS[operation], **names) if operation in _EDITED_KINDS and all(names.values()) else None


def fetch_current_values(broker: Broker, key: Key) -> Value:
    """Raises BrokerError."""
    # Without topic permissions every routing key is allowed.
    missing = {"write": ".*", "read": ".*"} if key.kind is RecordKind.TOPIC_PERMISSIONS else {}
    return fetch_record(get_management_user_client(broker), key) or missing


def load_name_suggestions(broker: Broker) -> dict[str, list[str]]:
    """Return the last known user and vhost names, keyed by the ID of the <datalist> element."""
    row = AccessSeen.objects.filter(broker=broker, at_ms__isnull=False).first()
    records = history.unpack_records(bytes(row.records)) if row else {}
    users = sorted(key.user for key in records if key.kind is RecordKind.USER)
    vhosts = sorted(key.vhost for key in records if key.kind is RecordKind.VHOST)
    return {"access-users": users[:_MOST_NAMES], "access-vhosts": vhosts[:_MOST_NAMES]}


def get_permissions_fetch_error(broker: Broker) -> str:
    """Return the error from the last attempt to read a broker's permissions, or "" if it succeeded."""
    return AccessSeen.objects.filter(broker=broker).values_list("problem", flat=True).first() or ""


def _parse_vhost_selection(entered: Mapping[str, str]) -> dict[str, Any]:
    if entered.get("vhost_pattern"):
        return {"vhost_pattern": entered["vhost_pattern"]}
    listed = [line for line in entered.get("vhosts", "").replace("\r", "").split("\n") if line.strip()]
    vhost = entered.get("vhost", "")
    names = list(dict.fromkeys([*([vhost] if vhost else []), *listed]))
    return {"vhost": names[0] if len(names) == 1 else names or vhost}


def _split_tags(text: str) -> list[str]:
    return [tag.strip() for tag in text.split(",") if tag.strip()]


def _merge_tags(shown: str, entered: str, current: str) -> str:
    """Return the current tags, with the user's additions and without the user's removals."""
    old, new, now = (set(_split_tags(text)) for text in (shown, entered, current))
    return ", ".join(sorted((now - (old - new)) | (new - old)))


def _format_field_value(value: object) -> str:
    if value is None or (isinstance(value, int) and value < 0):  # a negative limit is no limit
        return ""
    return ", ".join(value) if isinstance(value, list) else str(value)


def _build_limit_field(name: str) -> WholeNumber:
    label, errors = f"Max {name.removeprefix('max-')}", dict.fromkeys(("invalid", "min_value"), _NOT_A_LIMIT)
    return WholeNumber(label, "Leave blank for no limit. 0 allows none.", mono=True, min_value=0, error_messages=errors)
