"""The form that declares a queue."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

from django import forms

from brokers.rabbitmq.operations.arguments import QUORUM, TYPES, Argument, arguments_for
from dashboard.forms.base import Form
from dashboard.forms.fields import Choice, Name, OpenChoice, Text, WholeNumber


class NewQueueForm(Form):
    """It has the arguments of all queue types. Those that the selected type doesn't accept are ignored."""

    vhost = OpenChoice("Vhost")
    name = Name("Name", attrs={"maxlength": 255})
    type = Choice("Type", choices=[(kind, kind.capitalize()) for kind in TYPES], widget=forms.RadioSelect)

    def __init__(self, entered: Mapping[str, str], vhosts: Sequence[str], version: str) -> None:
        """`entered` is the POST data, or the query string that fills the form and its preview."""
        vhost = entered.get("vhost") or next(iter(vhosts), "")
        super().__init__({**entered, "vhost": vhost, "type": entered.get("type") or QUORUM})
        self.fields["vhost"].widget.choices = [(name, name) for name in vhosts]
        self.specs = arguments_for(version)
        self.fields |= {spec.name: _form_field(spec) for spec in self.specs}
        self.arguments: dict[str, Any] = {}

    def clean(self) -> None:
        """Collect the valid `arguments` of the selected type."""
        kind = self.cleaned_data.get("type", QUORUM)
        self.arguments = {"x-queue-type": kind}
        for spec in self.specs:
            value = self.cleaned_data.get(spec.name)
            if kind not in spec.types:
                self.errors.pop(spec.name, None)
            elif value not in {None, ""}:
                self.arguments[spec.name] = spec.read(str(value))

    @property
    def groups(self) -> list[tuple[str, list[tuple[Argument, forms.BoundField]]]]:
        """The arguments' fields under their headings."""
        grouped = groupby(self.specs, key=lambda spec: spec.group)
        return [(heading, [(spec, self[spec.name]) for spec in specs]) for heading, specs in grouped]

    @property
    def has_arguments(self) -> bool:
        """An argument is filled in, so that section starts expanded."""
        return any(self[spec.name].value() for spec in self.specs)


def _form_field(spec: Argument) -> forms.Field:
    label, hint = f"{spec.label} ({spec.name})", spec.says
    if spec.choices:
        return Choice(label, hint, choices=[("", "Default"), *((choice, choice) for choice in spec.choices)])
    return Text(label, hint, mono=True) if spec.text else WholeNumber(label, hint, unit=spec.unit)
