"""The forms of access reviews."""

import datetime as dt
from collections.abc import Iterable, Mapping
from typing import Any

from django import forms
from django.utils import timezone

from brokers.access.analysis.levels import PERMISSIONS
from brokers.access.reviews.decisions import MAX_COMMENT, DecisionInput
from brokers.access.reviews.lifecycle import NewReview
from brokers.access.reviews.models import Decision, Entry
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import PROSE, Choice, Date, Name, OpenChoice, Text, WholeNumber

DEFAULT_DAYS = 90


class StartReviewForm(Form):
    name = Text("Name", required=True, max_length=120, attrs=PROSE, error_messages={"required": "Enter a name."})
    vhost = OpenChoice("Vhost")
    days = Choice("Usage period", required=True, choices=[(days, f"Last {days} days") for days in (30, 90, 180, 365)])
    lead = Text("Lead reviewer", max_length=150)
    due = Date("Due date")

    def __init__(self, data: Mapping[str, Any] | None, vhosts: Iterable[str], vhost: str, member: str) -> None:
        today = timezone.localdate()
        name = f"Q{(today.month + 2) // 3} {today.year} access review"
        super().__init__(data, initial={"name": name, "vhost": vhost, "days": DEFAULT_DAYS, "lead": member})
        choices = [("", "All vhosts"), *((name, name) for name in sorted({*vhosts, vhost} - {""}))]
        self.fields["vhost"] = OpenChoice("Vhost", choices=choices)

    def clean_due(self) -> dt.date | None:
        due: dt.date | None = self.cleaned_data["due"]
        if due and due < timezone.localdate():
            raise forms.ValidationError("Enter today’s date or a later one.")
        return due

    @property
    def entered_review_settings(self) -> NewReview:
        return NewReview(**{**self.cleaned_data, "days": int(self.cleaned_data["days"])})


class DecisionForm(Form):
    """A review decision, with a comment. A decision to narrow access also has the new patterns."""

    version = WholeNumber(required=True, widget=forms.HiddenInput)
    configure = Name("Configure", example="No access")
    write = Name("Write", example="No access")
    read = Name("Read", example="No access")
    comment = Text("Comment", max_length=MAX_COMMENT, attrs=PROSE)

    def __init__(self, data: Mapping[str, Any] | None, entry: Entry, decision: Decision) -> None:
        snapshot, is_unchanged = entry.snapshot, entry.decision == decision
        patterns = snapshot.permissions | (entry.patterns or snapshot.suggestion.patterns)
        comment = entry.comment if is_unchanged else ""
        super().__init__(data, initial={"version": entry.version, "comment": comment, **patterns})
        self.decision = decision
        if decision != Decision.NARROW:
            for name in PERMISSIONS:
                del self.fields[name]
        if decision == Decision.KEEP and snapshot.suggestion.is_recommended:
            self.fields["comment"].help_text = "Required. The report lists this decision as an accepted risk."

    @property
    def entered_decision(self) -> DecisionInput:
        values = self.cleaned_data
        patterns: dict[str, str] = {name: values[name] for name in PERMISSIONS if name in values}
        return DecisionInput(self.decision, values["comment"], patterns, values["version"])


class RemainingDecisionsForm(Form):
    decision = Choice(
        "Decision",
        required=True,
        choices=[
            ("suggested", "Accept recommended suggestions"),
            ("all", "Accept all suggestions, to run a trial"),
            ("keep", "Keep current permissions"),
        ],
    )
    comment = Text(
        "Comment", required=True, max_length=MAX_COMMENT, attrs=PROSE, error_messages={"required": "Enter a comment."}
    )
