"""The form for a load test's settings."""

from collections.abc import Iterable, Mapping
from typing import Any

from brokers.cluster.probe.load.settings import NUMBERS, QUEUE_TYPES, LoadTestSettings
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form


class LoadTestForm(Form):
    """The form for a load test's settings. After validation, they are available in the `load` attribute."""

    load: LoadTestSettings

    def __init__(self, vhosts: Iterable[str], data: Mapping[str, Any] | None = None, **kwargs: Any) -> None:
        super().__init__(data, use_required_attribute=False, **kwargs)
        self.fields["vhost"] = fields.OpenChoice("Vhost", choices=[(name, name) for name in vhosts])
        self.fields["queue_type"] = fields.OpenChoice("Queue type", choices=[(name, name) for name in QUEUE_TYPES])
        for name, number in NUMBERS.items():
            errors = dict.fromkeys(("required", "invalid"), number.error_message)
            self.fields[name] = fields.WholeNumber(
                number.label, number.hint, implied_unit=number.unit, required=True, error_messages=errors
            )
        self.fields["label"] = fields.Name("Label", "Optional.", mono=False, attrs={"maxlength": 80})
        self.fields["persistent"] = fields.Checkbox("Persistent messages")
        self.fields["auto_ack"] = fields.Checkbox("Automatic acknowledgments")

    def clean(self) -> None:
        """Validate the settings, using the same rules as the API and the command line."""
        self.load = LoadTestSettings(**self.cleaned_data)
        self.add_errors(self.load.get_validation_errors())
