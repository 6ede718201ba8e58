"""Validates a custom range from the time picker."""

from collections.abc import Mapping
from typing import Any

from django import forms

from brokers.core.clock import DAY_MS
from dashboard.core.forms.base import Form
from dashboard.core.time_range.period import REVERSED, Period, parse_boundary_ms
from dashboard.core.time_range.window import LONGEST_MS, SHORTEST_MS, normalize_range

_LIMITS = f"{SHORTEST_MS // 1000} seconds to {LONGEST_MS // DAY_MS} days"


class TimeRangeForm(Form):
    """Either a length (`range`), or `from` and `to`. If the form is valid, `period` is the result."""

    # Lists of events accept a range of any length, with either end left empty. Charts don't.
    open_ended = forms.BooleanField(required=False)

    def __init__(self, data: Mapping[str, str], now_ms: int) -> None:
        super().__init__(data)
        self.now_ms = now_ms
        self.period = Period()
        for name in ("range",) if "range" in data else ("from", "to"):
            self.fields[name] = forms.CharField(required=False, max_length=100)

    def clean(self) -> dict[str, Any]:
        """Set `period`, or report why the range can't be shown."""
        if not self.errors:
            self.period = self._parse_length() if "range" in self.fields else self._parse_times()
        return self.cleaned_data

    def _parse_length(self) -> Period:
        if name := normalize_range(self.cleaned_data["range"]):
            return Period(range=name)
        raise forms.ValidationError({"range": f"Enter a length from {_LIMITS}, such as 45m or 3d."})

    def _parse_times(self) -> Period:
        start_ms, end_ms = self._parse_time("from"), self._parse_time("to")
        start, ends_now = self.cleaned_data["from"].lower(), self.cleaned_data["to"].lower() in {"", "now"}
        if ends_now and start.startswith("now") and (name := normalize_range(start.partition("-")[2].strip())):
            return Period(range=name)
        if start_ms is not None and start_ms >= self.now_ms:
            raise forms.ValidationError({"from": "The start is in the future."})
        if start_ms is not None and end_ms is not None and end_ms <= start_ms:
            raise forms.ValidationError({"to": REVERSED})
        if self.cleaned_data["open_ended"]:
            return Period(start_ms, None if ends_now else end_ms)
        if start_ms is None:
            raise forms.ValidationError({"from": "Enter a start time."})
        end_ms = min(end_ms or self.now_ms, self.now_ms)
        if not SHORTEST_MS <= end_ms - start_ms <= LONGEST_MS:
            raise forms.ValidationError({"from": f"Charts can show {_LIMITS}."})
        return Period(start_ms, end_ms)

    def _parse_time(self, name: str) -> int | None:
        text = self.cleaned_data[name]
        # A short number, such as 1430, would otherwise be a Unix time in 1970.
        if text.isdigit() and len(text) < len("YYYYMMDD"):
            raise forms.ValidationError({name: "Write a time with a colon, such as 14:30."})
        try:
            return parse_boundary_ms(text, is_end=name == "to")
        except ValueError as error:
            raise forms.ValidationError({name: str(error)}) from None
