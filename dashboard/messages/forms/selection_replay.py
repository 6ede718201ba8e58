"""The form for replaying messages that the user selected after scanning a queue."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from django import forms

from brokers.messages.replay.spec import DEFAULT_BACKLOG
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Choice
from dashboard.messages.actions.replay_request import INVALID_RATE_DETAIL, MOST_A_SECOND, ReplayRequest
from dashboard.messages.forms.replay import PROTECTION, ReplayForm

_TARGETS: Final = (
    ("own_queue", "Source queue"),
    ("origin", "Original exchange"),
    ("queue", "Another queue"),
    ("exchange", "Another exchange"),
)
_SHARED: Final = ReplayForm.base_fields


class SelectionReplayForm(Form):
    """The form for replaying selected messages.

    The original exchange is offered as a target only with `has_origins`: if at least one message records it.
    """

    to = Choice("Target", required=True, choices=_TARGETS, widget=forms.RadioSelect)
    to_queue = _SHARED["to_queue"]
    to_exchange = _SHARED["to_exchange"]
    key = _SHARED["key"]
    canary = _SHARED["canary"]
    rate = _SHARED["rate"]
    pause_on_failures = _SHARED["pause_on_failures"]
    limit_backlog = _SHARED["limit_backlog"]

    def __init__(self, data: dict[str, str], *, has_origins: bool) -> None:
        self.targets = [(value, label) for value, label in _TARGETS if has_origins or value != "origin"]
        super().__init__({"to": self.targets[0][0], **(data or PROTECTION)})
        self.fields["to_exchange"].help_text = ""

    def clean(self) -> None:
        """Check that the target queue or exchange is filled in, and that the rate is within limits."""
        values = self.cleaned_data
        if values.get("to") == "queue" and not values.get("to_queue"):
            self.add_errors({"to_queue": "Enter a queue name."})
        if values.get("to") == "exchange" and not values.get("to_exchange"):
            self.add_errors({"to_exchange": "Enter an exchange name."})
        if values.get("rate") is not None and not 0 < values["rate"] <= MOST_A_SECOND:
            self.add_error("rate", INVALID_RATE_DETAIL)

    def apply_to_replay_request(self, request: ReplayRequest) -> ReplayRequest:
        """Return a copy of the replay request with this form's values applied."""
        values, to = self.cleaned_data, self.cleaned_data["to"]
        return replace(
            request,
            to_own_queue=to == "own_queue",
            to_queue=values["to_queue"] if to == "queue" else None,
            to_exchange=values["to_exchange"] if to == "exchange" else None,
            key=(values["key"] or None) if to == "exchange" else None,
            canary=values["canary"] or 0,
            rate=values["rate"],
            pause_on_failures=values["pause_on_failures"],
            max_backlog=DEFAULT_BACKLOG if values["limit_backlog"] else None,
        )
