"""The filters of the audit log page."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from typing import Any

from django.core.validators import MaxValueValidator, MinValueValidator
from django.utils import timezone

from dashboard.accounts import audit_queries
from dashboard.forms.base import Form
from dashboard.forms.fields import Choice, Date, OpenChoice, Text
from dashboard.queries.activity.labels import get_action_label

_INVALID_DATE = "Enter a date between 1970 and 2199."


def _build_date_field(label: str) -> Date:
    return Date(
        label=label,
        validators=[MinValueValidator(date(1970, 1, 1)), MaxValueValidator(date(2199, 12, 31))],
        error_messages=dict.fromkeys(("min_value", "max_value"), _INVALID_DATE),
    )


class AuditFilterForm(Form):
    """The form for filtering the audit log. The start and end dates are inclusive, and use the user's time zone."""

    start = _build_date_field("From")
    end = _build_date_field("To")
    who = OpenChoice("Member")
    action = OpenChoice("Action")
    object = Text("Object", example="Name contains", max_length=255)
    broker = OpenChoice("Broker")
    outcome = Choice("Outcome", choices=[("", "All outcomes"), *audit_queries.OUTCOMES.items()])

    def __init__(self, query: Mapping[str, str], choices: audit_queries.Choices) -> None:
        # PostgreSQL rejects NUL in a query.
        super().__init__({name: value.replace("\x00", "") for name, value in query.items()})
        for name, empty_label, values, label in (
            ("who", "All members", choices.people, str),
            ("action", "All actions", choices.actions, get_action_label),
            ("broker", "All brokers", choices.brokers, str),
        ):
            offered = sorted({*values, self.data.get(name, "")} - {""}, key=label)
            self.fields[name].widget.choices = [("", empty_label), *((value, label(value)) for value in offered)]

    def clean(self) -> dict[str, Any]:
        """Check that the end date is not before the start date."""
        start, end = self.cleaned_data.get("start"), self.cleaned_data.get("end")
        if start and end and start > end:
            self.add_error("end", "The end date is before the start date.")
        return self.cleaned_data

    def to_filter(self) -> audit_queries.Filter:
        """Build an audit log filter from the form's values, ignoring any that are invalid."""
        self.is_valid()
        values = self.cleaned_data
        start, end = values.get("start"), values.get("end")
        return audit_queries.Filter(
            who=values.get("who", ""),
            broker=values.get("broker", ""),
            action=values.get("action", ""),
            subject=values.get("object", ""),
            outcome=values.get("outcome", ""),
            start_ms=_get_midnight_ms(start) if start else None,
            end_ms=_get_midnight_ms(end + timedelta(days=1)) if end else None,
        )


def _get_midnight_ms(day: date) -> int:
    return int(datetime.combine(day, time.min, timezone.get_current_timezone()).timestamp() * 1000)
