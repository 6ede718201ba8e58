"""The fields that say when a silence applies. templates/problems/silence_dialog.html renders them."""

from typing import Any

from django import forms
from django.utils import timezone
from pydantic import ValidationError

from brokers.core import clock
from brokers.findings.silences.weekly_hours import WEEKDAYS, WeeklyHours, list_time_zones
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

FOR_A_TIME = "time"
WEEKLY = "weekly"
UNTIL_WORSE = "worse"
CUSTOM = "custom"
_WEEKLY_ERRORS = {
    "days": "Select at least one day.",
    "start_time": "Enter a time such as 22:00.",
    "end_time": "Enter a time such as 06:00.",
    "time_zone": "Select a time zone.",
}


class SilencePeriodForm(Form):
    """A valid form has either `ends_ms` or `weekly`, unless a subclass offers another period."""

    ends_ms: int | None = None
    weekly: WeeklyHours | None = None

    period = fields.Choice(choices={FOR_A_TIME: "For a time", WEEKLY: "Every week"}, initial=FOR_A_TIME)
    minutes = fields.Choice(
        choices={"30": "30 min", "60": "1 h", "240": "4 h", "1440": "1 d", CUSTOM: "Custom"}, initial="60"
    )
    ends = fields.DateTime("End", latest=True)
    days = forms.MultipleChoiceField(
        choices={day: day.capitalize() for day in WEEKDAYS}, initial=list(WEEKDAYS), required=False
    )
    start_time = fields.Text("From", initial="22:00", widget=forms.TextInput({"type": "time"}))
    end_time = fields.Text("To", initial="06:00", widget=forms.TextInput({"type": "time"}))
    time_zone = fields.OpenChoice(
        "Time zone",
        choices=lambda: [(name, name) for name in list_time_zones()],
        initial=timezone.get_current_timezone_name,
    )
    reason = fields.Text("Reason", max_length=2000, attrs=fields.PROSE)

    def clean(self) -> None:
        data = self.cleaned_data
        if data.get("period") == WEEKLY:
            self._clean_weekly_hours(data)
        elif data.get("period") != UNTIL_WORSE:
            self._clean_end(data)

    def _clean_end(self, data: dict[str, Any]) -> None:
        if data.get("minutes", "").isdigit():
            self.ends_ms = clock.now_ms() + int(data["minutes"]) * clock.MINUTE_MS
        elif data.get("ends") is None:
            self.add_errors({"ends": "Enter a date and time."})
        else:
            self.ends_ms = data["ends"]

    def _clean_weekly_hours(self, data: dict[str, Any]) -> None:
        try:
            self.weekly = WeeklyHours.model_validate({name: data.get(name) for name in _WEEKLY_ERRORS})
        except ValidationError as invalid:
            for error in invalid.errors():
                if error["loc"]:
                    name = str(error["loc"][0])
                    self.add_errors({name: _WEEKLY_ERRORS[name]})
                else:
                    self.add_errors({"days": str(error["ctx"]["error"])})
