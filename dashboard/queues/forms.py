"""The form that declares a queue."""

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

from django import forms

from brokers.rabbitmq.operations.arguments import QUORUM, TYPES, Argument, list_arguments_for_version
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Choice, Name, OpenChoice, Text, WholeNumber


class NewQueueForm(Form):
    """The form for declaring a queue. Arguments that the selected queue type doesn't accept are ignored."""

    vhost = OpenChoice("Vhost")
    name = Name("Name", attrs={"maxlength": 255})
    type = Choice("Type", choices=[(kind, kind.capitalize()) for kind in TYPES], widget=forms.RadioSelect)

    def __init__(self, entered: Mapping[str, str], vhosts: Sequence[str], version: str) -> None:
        """Bind the form to `entered`, which is either POST data or a query string that prefills the form."""
        vhost = entered.get("vhost") or next(iter(vhosts), "")
        super().__init__({**entered, "vhost": vhost, "type": entered.get("type") or QUORUM})
        self.fields["vhost"].widget.choices = [(name, name) for name in vhosts]
        self.specs = list_arguments_for_version(version)
        self.fields |= {spec.name: _build_argument_field(spec) for spec in self.specs}
        self.arguments: dict[str, Any] = {}

    def clean(self) -> None:
        """Build `self.arguments` from the fields that apply to the selected queue type."""
        kind = self.cleaned_data.get("type", QUORUM)
        self.arguments = {"x-queue-type": kind}
        for spec in self.specs:
            value = self.cleaned_data.get(spec.name)
            if kind not in spec.types:
                self.errors.pop(spec.name, None)
            elif value not in {None, ""}:
                try:
                    self.arguments[spec.name] = spec.parse_value(str(value))
                except ValueError as error:
                    self.add_error(spec.name, str(error))

    @property
    def argument_groups(self) -> list[tuple[str, list[tuple[Argument, forms.BoundField]]]]:
        grouped = groupby(self.specs, key=lambda spec: spec.group)
        return [(heading, [(spec, self[spec.name]) for spec in specs]) for heading, specs in grouped]

    @property
    def has_arguments(self) -> bool:
        """Whether any queue argument has a value, which expands the form's arguments section."""
        return any(self[spec.name].value() for spec in self.specs)


def _build_argument_field(spec: Argument) -> forms.Field:
    label, hint = f"{spec.label} ({spec.name})", spec.says
    if spec.choices:
        return Choice(label, hint, choices=[("", "Default"), *((choice, choice) for choice in spec.choices)])
    return Text(label, hint, mono=True) if spec.text else WholeNumber(label, hint, unit=spec.unit)
