"""The form for setting how long a broker's metric history is kept."""

from dataclasses import asdict

from django.http import QueryDict

from brokers.metrics.series.retention import Retention
from dashboard.cluster.queries.retention import FIELDS, parse_retention_form
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form


class RetentionForm(Form):
    """The retention period of each resolution. After validation, `retention` holds the new settings."""

    def __init__(self, stored: Retention, data: QueryDict | None = None) -> None:
        super().__init__(None if data is None else asdict(stored) | data.dict(), initial=asdict(stored))
        self.retention = stored
        for one in FIELDS:
            self.fields[one.name] = fields.WholeNumber(
                one.label, unit=one.unit, attrs={"maxlength": 20}, error_messages={"invalid": one.problem}
            )

    def clean(self) -> None:
        """Validate the retention periods, using the same rules as the API."""
        self.retention, problems = parse_retention_form(
            {name: self.cleaned_data.get(name) for name in self.fields}, self.retention
        )
        self.add_errors(problems)
