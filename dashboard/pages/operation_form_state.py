"""The state of an operation's form during one request: what it shows, and what posting it does."""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from brokers.rabbitmq.operations.documents import keys_without_field
from brokers.rabbitmq.operations.missing_end import MissingEndError
from brokers.rabbitmq.operations.operation import Field, InvalidValuesError, Operation
from brokers.rabbitmq.secrets import hide_secrets
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.acting import operations
from dashboard.confirmations.contract import Consent
from dashboard.confirmations.preview import Preview
from dashboard.forms import operation_texts as forms


@dataclass(slots=True)
class FormState:
    """`texts` has what the fields show. `initial` has the texts of the object that is edited, or is None."""

    actor: Actor
    broker: Broker
    operation: Operation
    texts: dict[str, str]
    initial: dict[str, str] | None = None
    # The stored settings that have no field, as JSON.
    other_keys: list[tuple[str, str]] = field(default_factory=list)
    errors: dict[str, str] = field(default_factory=dict)
    problem: str = ""
    # Its object could not be read, so the page shows the problem instead of the fields.
    is_unavailable: bool = False

    @property
    def is_confirmation(self) -> bool:
        """It deletes an object, and has no field left that could name another one."""
        operation = self.operation
        is_named = all(self.texts.get(field.name) for field in operation.fields if field.required)
        return operation.deletes and operation.kind != "binding" and is_named

    @property
    def title(self) -> str:
        """The heading, unless it is a confirmation."""
        return self.operation.title if self.initial is None else f"Edit {self.operation.kind.replace('_', ' ')}"

    @property
    def button(self) -> str:
        """The label of the submit button, unless it is a confirmation."""
        return self.operation.title if self.initial is None else "Save"

    def fixed_fields(self, in_url: Collection[str]) -> list[Field]:
        """Return the fields that can't be changed here, because they name the object that the form was opened for."""
        operation = self.operation
        names = {field.name for field in operation.named if operation.deletes or self.initial is not None}
        if operation.kind == "binding":
            names = {"source", "destination"}.intersection(in_url)
            names |= {"destination_type"} if "destination" in names else set()
        names = {name for name in names | {"vhost"}.intersection(in_url) if self.texts.get(name)}
        if operation.name == "binding.delete" and "routing_key" in in_url:
            names |= {"routing_key", "arguments"}
        return [field for field in operation.fields if field.name in names]

    @property
    def initial_json(self) -> str:
        """The hidden field of an edit form."""
        return "" if self.initial is None else json.dumps(self.initial)

    def fill(self, *, from_broker: bool) -> None:
        """Fill the fields that the URL doesn't set: from the stored object if there is one, else with defaults."""
        try:
            self.initial = self._read_stored() if from_broker else None
        except (InvalidValuesError, ActRefusedError) as error:
            self.reject(error, is_unavailable=True)
        defaults = {field.name: forms.default_text(field) for field in self.operation.fields}
        self.texts = {**defaults, **(self.initial or {}), **self.texts}

    def preview(self) -> Preview | None:
        """Return what a deletion would destroy, or None after noting why that can't be counted."""
        try:
            values = forms.entered_values(self.operation, self.texts)
            return operations.preview(self.actor, self.broker, self.operation, values)
        except (InvalidValuesError, ActRefusedError) as error:
            self.reject(error, is_unavailable=True)
            return None

    def reject(self, error: InvalidValuesError | ActRefusedError, *, is_unavailable: bool = False) -> None:
        """Show an error in the form."""
        if isinstance(error, InvalidValuesError):
            self.errors = error.errors
        elif isinstance(error.__cause__, MissingEndError):
            self.errors = {error.__cause__.field: str(error)}
        else:
            self.problem, self.is_unavailable = str(error), is_unavailable

    def submit(self, consent: Consent) -> operations.OperationResult | None:
        """Run the posted operation, or return None if it edits nothing. Raises what `operations.run` raises."""
        values = self._posted_values()
        if self.initial is not None and len(values) == len(self.operation.named):
            return None
        return operations.run(self.actor, self.broker, self.operation, values, consent)

    def _posted_values(self) -> dict[str, Any]:
        posted, fields = self.texts, self.operation.fields
        with suppress(msgspec.DecodeError):
            # Only the form of an existing object has this field.
            self.initial = msgspec.json.decode(posted.get("initial", ""), type=dict[str, str])
        initial, stored = self.initial, self._read_stored()
        # If the form is shown again, it is for the object as it is now.
        self.initial = stored
        if stored is None and initial is None:
            return forms.entered_values(self.operation, posted)
        if stored is None:
            raise ActRefusedError("This object was deleted after you opened the form. Save again to recreate it.")
        if initial is None:
            entered = [f.name for f in fields if posted.get(f.name, "") not in {"", forms.default_text(f)}]
            self.texts = {**stored, **{name: posted[name] for name in entered}}
            raise ActRefusedError(
                "This name already exists. The form now shows its settings with your changes. Save again to apply them."
            )
        untouched = [f.name for f in fields if forms.is_same_text(f, posted.get(f.name, ""), initial.get(f.name, ""))]
        self.texts = {**posted, **{name: stored[name] for name in untouched if name in stored}}
        return forms.edited_values(self.operation, posted, initial, stored)

    def _read_stored(self) -> dict[str, str] | None:
        """Return the texts of the object that the form names, or None if there is none."""
        names = {field.name: self.texts.get(field.name, "") for field in self.operation.named}
        if not self.operation.edits or not all(names.values()):
            return None
        record = operations.read_object(self.actor, self.broker, self.operation, names)
        others = hide_secrets(keys_without_field(self.operation, record or {}))
        self.other_keys = [(key, json.dumps(value, ensure_ascii=False)) for key, value in others.items()]
        return None if record is None else forms.texts_of(self.operation, record)
