"""The forms for silencing a problem until it gets worse, and for setting a queue's work pattern."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from django import forms

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.findings.silences.levels import format_level, suggest_upper_level
from brokers.findings.silences.matching import can_be_declared, can_recur, recurs_by_default
from brokers.problems.problem import Problem
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.models import Broker
from brokers.status.text.work import WORK_LABELS
from brokers.teams.document import check_work_interval, normalize_work_interval
from brokers.teams.expected import OUTAGES
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Rights
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.problems.actions import expectations as acting
from dashboard.problems.queries import expectations as queries

ONCE = "once"
ALWAYS = "always"
PATTERN = "pattern"
UNUSED = "unused"
_MEMBERS_SHOWN = 100
_PATTERNS = {pattern.value: label for pattern, label in WORK_LABELS.items()}


class WorkPatternForm(Form):
    work_pattern = fields.Choice(
        "Pace",
        "Determines how long messages may wait before Warren reports a problem.",
        choices={"": "Automatic", **_PATTERNS, UNUSED: "Unused"},
    )
    work_interval = fields.Text(
        "Interval",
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

    def save_work_pattern(self, actor: Actor, broker: Broker, vhost: str, name: str) -> None:
        data = self.cleaned_data
        acting.set_work_pattern(
            actor,
            broker,
            vhost,
            name,
            pattern=data["work_pattern"],
            interval=data["work_interval"],
            reason=data["reason"],
        )


class ExpectForm(WorkPatternForm):
    work_pattern = fields.Choice("Pace", choices=_PATTERNS)
    # The fault that the user saw, so that a worse one isn't marked unseen.
    seen = fields.Text()
    similar = fields.Checkbox()
    member = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)

    def __init__(self, rights: Rights, problem: Problem, data: Mapping[str, Any] | None) -> None:
        super().__init__(data)
        self.problem = problem
        self.finding = finding = acting.get_finding(problem)
        self.fault = f"{problem.fault.key} {finding.code} {finding.detected_severity}"
        if finding.is_event:
            self.fault += f" {finding.since_ms}"
        self.included = queries.find_included_fault(problem.broker.pk, finding)
        if self.included:
            self.fault += f" {self.included.code}"
        others = queries.list_other_members(rights, problem, clock.now_ms())
        members = [one for one in others if one.finding]
        self.members = members[:_MEMBERS_SHOWN]
        self.unlisted_count = len(members) - len(self.members)
        self.firing_rules = queries.list_rules_that_keep_firing([problem, *others])
        self.similar_questions = queries.list_similar_questions(rights, problem.broker.pk, finding)
        self.options = _list_options(finding)
        self.fields["when"] = fields.Choice(choices={value: label for value, label, _ in self.options}, required=True)
        self.initial = {
            "when": ALWAYS if recurs_by_default(finding) else ONCE,
            "work_pattern": WorkPattern.BATCH if finding.code == Code.NO_CONSUMER else WorkPattern.LONG_JOBS,
        }
        up_to = suggest_upper_level(finding.level, finding.unit)
        is_at_maximum = finding.unit.startswith("%") and finding.level == 100
        if up_to is not None and not is_at_maximum:
            label = f"Notify above ({finding.unit})" if finding.unit else "Notify above"
            unit = "%" if finding.unit.startswith("%") else ""
            hint = f"Now {format_level(finding.level or 0, finding.unit)}. Leave blank for any level."
            self.fields["up_to"] = fields.Number(label, hint, implied_unit=unit)
            self.initial["up_to"] = int(up_to) if up_to.is_integer() else up_to

    def clean(self) -> None:
        data = self.cleaned_data
        if data.get("seen") != self.fault:
            self.add_error(None, "This problem has changed since you opened the form. Check it, and submit again.")
        if data.get("when") == PATTERN:
            if not data.get("work_pattern"):
                self.add_errors({"work_pattern": "Choose a pace."})
            super().clean()

    @property
    def fits_team_file(self) -> bool:
        return can_be_declared(self.finding, has_upper_level=True) and self.finding.code not in OUTAGES

    @property
    def needs_upper_level(self) -> bool:
        return not can_be_declared(self.finding, has_upper_level=False)

    def save(self, actor: Actor) -> bool:
        """Return whether saving succeeded. On failure, the errors are added to the form."""
        data = self.cleaned_data
        try:
            if data["when"] == PATTERN:
                self.save_work_pattern(actor, self.problem.broker, self.finding.vhost, self.finding.name)
            else:
                self._save_expectations(actor)
        except acting.InvalidExpectationError as error:
            self.add_errors(error.errors)
            return False
        once = acting.Terms(reason=data["reason"], recurring=False)
        for member in self.members:
            if member.finding and member.fault.key in data["member"]:
                acting.mark_as_expected(actor, member.broker, member.finding, once)
        return True

    def _save_expectations(self, actor: Actor) -> None:
        data = self.cleaned_data
        broker = self.problem.broker
        terms = acting.Terms(reason=data["reason"], recurring=data["when"] == ALWAYS)
        # The fault may have had no level when the form was opened.
        up_to = data.get("up_to", terms.up_to) if "up_to" in self.data else terms.up_to
        acting.mark_as_expected(actor, broker, self.finding, replace(terms, up_to=up_to, included=self.included))
        if data["similar"]:
            for other in self.similar_questions:
                acting.mark_as_expected(actor, broker, other, terms)


def _list_options(finding: Finding) -> list[tuple[str, str, str]]:
    """Return the value, label and explanation of each way to expect a finding."""
    options = [(ONCE, "This time only", _explain_once(finding))]
    if finding.code == Code.NO_CONSUMER and can_recur(finding):
        options.append((ALWAYS, "The queue is unused", "Ends when the queue is consumed again."))
    elif can_recur(finding):
        options.append((ALWAYS, "Every time", "The fault is by design."))
    if queries.has_work_pattern(finding):
        options.append((PATTERN, "The queue works at this pace", "Notifies if a batch or a long job is late."))
    return options


def _explain_once(finding: Finding) -> str:
    if can_recur(finding) or finding.is_event:
        return "The next occurrence notifies."
    if finding.code.endswith(("_limit", "_leak")) and finding.detected_severity is Severity.CRITICAL:
        return "Clients are being refused. That is an outage, so the next one notifies."
    return "The next occurrence notifies, because it could be an outage."
