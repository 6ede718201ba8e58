"""How long a broker's history is kept."""

from __future__ import annotations

from dataclasses import asdict

from django.http import QueryDict

from brokers.series.retention import Retention
from dashboard.forms import fields
from dashboard.forms.base import Form
from dashboard.queries.retention.page import FIELDS, entered


class RetentionForm(Form):
    """One period per resolution. `retention` is the stored one until the form is validated."""

    def __init__(self, stored: Retention, data: QueryDict | None = None) -> None:
        super().__init__(None if data is None else asdict(stored) | data.dict(), initial=asdict(stored))
        self.retention = stored
        for one in FIELDS:
            self.fields[one.name] = fields.WholeNumber(
                one.label, unit=one.unit, attrs={"maxlength": 6}, error_messages={"invalid": one.problem}
            )

    def clean(self) -> None:
        """Check the periods as the API does."""
        self.retention, problems = entered({name: self.cleaned_data.get(name) for name in self.fields}, self.retention)
        self.add_problems(problems)
