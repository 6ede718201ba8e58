"""The forms for marking a problem as expected, and for setting a queue's work pattern."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from brokers.core.severity import Severity
from brokers.findings.expectations import can_recur, recurs_by_default
from brokers.findings.finding import Finding
from brokers.findings.health.problem import Code
from brokers.findings.health.text.work import WORK_LABELS
from brokers.findings.levels import suggest_upper_level
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.teams.document import check_work_interval, normalize_work_interval
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.problems.queries.expectations import has_work_pattern

ONCE = "once"
ALWAYS = "always"
PATTERN = "pattern"
UNUSED = "unused"
_PATTERNS = {pattern.value: label for pattern, label in WORK_LABELS.items()}


class WorkPatternForm(Form):
    work_pattern = fields.Choice(
        "Work pattern",
        "Determines how long messages may wait before Warren reports a problem.",
        choices={"": "Automatic", **_PATTERNS, UNUSED: "Unused"},
    )
    work_interval = fields.Text(
        "Expected interval",
        "The time between batches or polls, or the duration of a job, such as 15m or 1d. Leave blank to learn it.",
        max_length=30,
    )
    reason = fields.Text("Reason", max_length=2000, attrs=fields.PROSE)

    def clean(self) -> None:
        """Reject an invalid interval, or one that the work pattern doesn't use."""
        data = self.cleaned_data
        try:
            data["work_interval"] = normalize_work_interval(data.get("work_interval"))
            check_work_interval(data.get("work_pattern", ""), data["work_interval"])
        except ValueError as error:
            self.add_errors({"work_interval": str(error)})


class ExpectForm(WorkPatternForm):
    work_pattern = fields.Choice("Work pattern", choices=_PATTERNS)
    # The fault that the user saw, so that a worse one isn't marked unseen.
    seen = fields.Text()
    similar = fields.Checkbox()

    def __init__(self, finding: Finding, included: Finding | None, data: Mapping[str, Any] | None) -> None:
        super().__init__(data)
        self.fault = f"{finding.code} {finding.detected_severity} {finding.is_event and finding.since_ms}"
        self.included = included
        if included:
            self.fault += f" {included.code}"
        self.options = _list_options(finding)
        self.fields["when"] = fields.Choice(choices={value: label for value, label, _ in self.options}, required=True)
        self.initial = {
            "when": ALWAYS if recurs_by_default(finding) else ONCE,
            "work_pattern": WorkPattern.BATCH if finding.code == Code.NO_CONSUMER else WorkPattern.LONG_JOBS,
        }
        up_to = suggest_upper_level(finding.level, finding.unit)
        is_at_maximum = finding.unit.startswith("%") and finding.level == 100
        if up_to is not None and not is_at_maximum:
            label = f"Reopen above ({finding.unit})" if finding.unit else "Reopen above"
            unit = "%" if finding.unit.startswith("%") else ""
            self.fields["up_to"] = fields.Number(label, "Leave blank to allow any level.", implied_unit=unit)
            self.initial["up_to"] = int(up_to) if up_to.is_integer() else up_to

    def clean(self) -> None:
        data = self.cleaned_data
        if data.get("seen") != self.fault:
            self.add_error(None, "This problem has changed since you opened the form. Check it, and submit again.")
        if data.get("when") == PATTERN:
            if not data.get("work_pattern"):
                self.add_errors({"work_pattern": "Choose a work pattern."})
            super().clean()


def _list_options(finding: Finding) -> list[tuple[str, str, str]]:
    """Return the value, label and explanation of each way to expect a finding."""
    options = [(ONCE, "This time only", _explain_once(finding))]
    if finding.code == Code.NO_CONSUMER and can_recur(finding):
        options.append((ALWAYS, "The queue is unused", "This ends when the queue is consumed again."))
    elif can_recur(finding):
        options.append((ALWAYS, "Every time", "It is by design, so later occurrences are expected too."))
    if has_work_pattern(finding):
        options.append((PATTERN, "This is the queue’s work pattern", "For example, batches or long jobs."))
    return options


def _explain_once(finding: Finding) -> str:
    if can_recur(finding):
        return "The next occurrence is a new problem, and notifies."
    if finding.is_event:
        return "This was a one-time event. The next one notifies."
    if finding.code.endswith(("_limit", "_leak")) and finding.detected_severity is Severity.CRITICAL:
        return (
            "Clients are being refused. That is an outage, so it can’t be expected every time. The next one notifies."
        )
    return "This problem can’t be expected every time, because that could hide an outage. The next one notifies."
