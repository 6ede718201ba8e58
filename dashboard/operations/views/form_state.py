"""The state of an operation's form during one request."""

import json
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from brokers.rabbitmq.operations.documents import get_settings_without_form_fields
from brokers.rabbitmq.operations.missing_end import MissingEndError
from brokers.rabbitmq.operations.operation import Field, InvalidValuesError, Operation
from brokers.rabbitmq.secrets import hide_secrets
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.common.confirmations.contract import Consent
from dashboard.common.confirmations.preview import Preview
from dashboard.operations.actions import operations
from dashboard.operations.forms import operation_texts as forms


@dataclass(slots=True)
class FormState:
    """The state of the form for a broker operation, such as declaring an exchange.

    - `texts`: the values entered in the form.
    - `initial`: the current values of the object being edited, or None if the object is new.
    """

    actor: Actor
    broker: Broker
    operation: Operation
    texts: dict[str, str]
    initial: dict[str, str] | None = None
    # The stored settings that have no field, as JSON.
    other_keys: list[tuple[str, str]] = field(default_factory=list)
    errors: dict[str, str] = field(default_factory=dict)
    problem: str = ""
    # The object could not be read, so the page shows the problem instead of the fields.
    is_unavailable: bool = False

    @property
    def is_delete_confirmation(self) -> bool:
        """Whether the form is just a delete confirmation, with no fields left to fill in."""
        operation = self.operation
        is_named = all(self.texts.get(field.name) for field in operation.fields if field.is_required)
        return operation.is_delete and operation.kind != "binding" and is_named

    @property
    def title(self) -> str:
        """The form's heading. Not used for delete confirmations."""
        return self.operation.title if self.initial is None else f"Edit {self.operation.kind.replace('_', ' ')}"

    @property
    def button_label(self) -> str:
        """The label of the submit button. Not used for delete confirmations."""
        return self.operation.title if self.initial is None else "Save"

    def list_read_only_fields(self, in_url: Collection[str]) -> list[Field]:
        """Return the fields that identify the object and therefore can't be edited."""
        operation = self.operation
        names = {
            field.name for field in operation.identifying_fields if operation.is_delete or self.initial is not None
        }
        if operation.kind == "binding":
            names = {"source", "destination"}.intersection(in_url)
            names |= {"destination_type"} if "destination" in names else set()
        names = {name for name in names | {"vhost"}.intersection(in_url) if self.texts.get(name)}
        if operation.name == "binding.delete" and "routing_key" in in_url:
            names |= {"routing_key", "arguments"}
        return [field for field in operation.fields if field.name in names]

    @property
    def initial_values_json(self) -> str:
        """The initial values as JSON, for the edit form's hidden field."""
        return "" if self.initial is None else json.dumps(self.initial)

    def fill_missing_values(self, *, from_broker: bool) -> None:
        """Fill in the missing values from the existing object if `from_broker` is true, and otherwise from defaults."""
        try:
            self.initial = self._read_current_values_from_broker() if from_broker else None
        except (InvalidValuesError, ActionRefusedError) as error:
            self.add_error(error, is_unavailable=True)
        defaults = {field.name: forms.format_default_value(field) for field in self.operation.fields}
        self.texts = {**defaults, **(self.initial or {}), **self.texts}

    def preview_deletion(self) -> Preview | None:
        """Return a preview of what the deletion would destroy. On failure, record the error and return None."""
        try:
            values = forms.parse_entered_values(self.operation, self.texts)
            return operations.preview_operation(self.actor, self.broker, self.operation, values)
        except (InvalidValuesError, ActionRefusedError) as error:
            self.add_error(error, is_unavailable=True)
            return None

    def add_error(self, error: InvalidValuesError | ActionRefusedError, *, is_unavailable: bool = False) -> None:
        if isinstance(error, InvalidValuesError):
            self.errors = error.errors
        elif isinstance(error.__cause__, MissingEndError):
            self.errors = {error.__cause__.field: str(error)}
        else:
            self.problem, self.is_unavailable = str(error), is_unavailable

    def submit(self, consent: Consent) -> operations.OperationResult | None:
        """Run the operation, or return None if the user saved an edit without changes. Errors are not caught here."""
        values = self._parse_posted_values()
        if self.initial is not None and len(values) == len(self.operation.identifying_fields):
            return None
        return operations.run(self.actor, self.broker, self.operation, values, consent)

    def _parse_posted_values(self) -> dict[str, Any]:
        posted, fields = self.texts, self.operation.fields
        with suppress(msgspec.DecodeError):
            # Only the form of an existing object has this field.
            self.initial = msgspec.json.decode(posted.get("initial", ""), type=dict[str, str])
        initial, stored = self.initial, self._read_current_values_from_broker()
        # If the form is shown again, it must reflect the object's current state.
        self.initial = stored
        if stored is None and initial is None:
            return forms.parse_entered_values(self.operation, posted)
        if stored is None:
            raise ActionRefusedError("This object was deleted after you opened the form. Save again to recreate it.")
        if initial is None:
            entered = [f.name for f in fields if posted.get(f.name, "") not in {"", forms.format_default_value(f)}]
            self.texts = {**stored, **{name: posted[name] for name in entered}}
            raise ActionRefusedError(
                "This name already exists. The form now shows its settings with your changes. Save again to apply them."
            )
        untouched = [
            f.name for f in fields if forms.is_field_unchanged(f, posted.get(f.name, ""), initial.get(f.name, ""))
        ]
        self.texts = {**posted, **{name: stored[name] for name in untouched if name in stored}}
        return forms.parse_edited_values(self.operation, posted, initial, stored)

    def _read_current_values_from_broker(self) -> dict[str, str] | None:
        """Return the stored object's settings as form values, or None if the object doesn't exist."""
        names = {field.name: self.texts.get(field.name, "") for field in self.operation.identifying_fields}
        if not self.operation.is_edit or not all(names.values()):
            return None
        record = operations.fetch_current_object_state(self.actor, self.broker, self.operation, names)
        others = hide_secrets(get_settings_without_form_fields(self.operation, record or {}))
        self.other_keys = [(key, json.dumps(value, ensure_ascii=False)) for key, value in others.items()]
        return None if record is None else forms.format_settings_for_form(self.operation, record)
