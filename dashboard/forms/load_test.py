"""The settings of a load test."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from brokers.probe.load.settings import NUMBERS, QUEUE_TYPES, Load
from dashboard.forms import fields
from dashboard.forms.base import Form


class LoadTestForm(Form):
    """A valid form has the settings in `load`."""

    load: Load

    def __init__(self, vhosts: Iterable[str], data: Mapping[str, Any] | None = None, **kwargs: Any) -> None:
        super().__init__(data, use_required_attribute=False, **kwargs)
        self.fields["vhost"] = fields.OpenChoice("Vhost", choices=[(name, name) for name in vhosts])
        self.fields["queue_type"] = fields.OpenChoice("Queue type", choices=[(name, name) for name in QUEUE_TYPES])
        for name, number in NUMBERS.items():
            errors = dict.fromkeys(("required", "invalid"), number.problem)
            self.fields[name] = fields.WholeNumber(number.label, number.hint, required=True, error_messages=errors)
        self.fields["label"] = fields.Name("Label", "Optional.", mono=False, attrs={"maxlength": 80})
        self.fields["persistent"] = fields.Checkbox("Persistent messages")
        self.fields["auto_ack"] = fields.Checkbox("Automatic acknowledgments")

    def clean(self) -> None:
        """Check the settings as the API and the command do."""
        self.load = Load(**self.cleaned_data)
        self.add_problems(self.load.problems())
