"""A row of the problem list. `rows.py` builds it."""

import math
from dataclasses import dataclass
from typing import Any

from django.urls import reverse

from brokers.alerts.models import AlertPhase
from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.findings.events import ACKNOWLEDGED_BY
from brokers.findings.silences.models import Silence
from brokers.problems.acknowledgments import Acknowledgment
from brokers.problems.problem import Problem, ProblemStatus
from brokers.teams.models import Team
from dashboard.alerts.queries.recipients import Recipients
from dashboard.problems.queries.failures import Failure
from dashboard.problems.queries.groups import ProblemGroup


@dataclass(frozen=True, slots=True)
class ProblemRow:
    """A row in the problem list, showing one problem, an incident or a group of similar problems.

    For a group, `problem` is the cause or else the worst problem. `silence` is set only if the problem is silenced and
    the user may view the silence.
    """

    problem: Problem
    key: str
    title: str
    detail: str
    object: str
    url: str
    object_url: str
    group: ProblemGroup | None = None
    command: str = ""
    runbook: str = ""
    note: str = ""
    links: tuple[tuple[str, str], ...] = ()
    # When the problem or incident began, and when the symptom in `title` did.
    started_ms: int | None = None
    started_before: bool = False
    since_ms: int | None = None
    ended_ms: int | None = None
    acknowledgment: Acknowledgment | None = None
    silence: Silence | None = None
    # Why the problem's alert is muted as recurring.
    muted: str = ""
    is_broker_down: bool = False
    may_operate: bool = False
    may_end_silence: bool = False
    # What ended the problem, if it didn't recover.
    ending: str = ""
    # For the incident of a failing queue, the row of each of its problems.
    members: tuple[ProblemRow, ...] = ()
    failures: tuple[Failure, ...] = ()
    recipients: Recipients | None = None
    # For a permission risk, the dialog that silences it, or "" if the user may not.
    risk_url: str | None = None

    @property
    def api_text(self) -> tuple[str, str]:
        """The title and detail for programs, which find a rule's problem by the rule's name."""
        problem = self.problem
        has_detected_title = problem.alert and problem.finding and self.title != problem.title
        if has_detected_title and not (self.group or self.members):
            return problem.title, f"{self.title}. {self.detail}"
        return self.title, self.detail

    @property
    def problems(self) -> list[Problem]:
        """The problems of a queue's incident, or else `problem`."""
        return [member.problem for member in self.members] or [self.problem]

    @property
    def symptoms(self) -> list[ProblemRow]:
        """The members that neither `detail` nor the list of exceptions describes."""
        return [member for member in self.members[1:] if not member.problem.fault.is_failure_group]

    @property
    def other_titles(self) -> list[str]:
        return list(dict.fromkeys(member.title for member in self.members if member.title != self.title))

    @property
    def exception(self) -> str:
        """The top exception, if the user may peek."""
        return self.failures[0].title if self.failures else ""

    @property
    def has_verdict(self) -> bool:
        """Whether the row has only expected problems or questions, so that there is nothing to acknowledge."""
        return all(one.finding and one.finding.verdict and not one.notifying for one in self.problems)

    @property
    def is_question(self) -> bool:
        return self.has_verdict and self.problem.finding is not None and self.problem.finding.is_question

    @property
    def may_acknowledge(self) -> bool:
        """A recommendation never notifies, so it has no reminders to stop."""
        return self.may_operate and not self.has_verdict and not self.problem.is_recommendation

    @property
    def silence_url(self) -> str:
        """The URL of the Silence dialog, or "" if the user may not silence the row, or it is silenced already."""
        if not self.may_operate or self.problem.silence or (self.has_verdict and not self.is_question):
            return ""
        if self.risk_url is not None:
            return self.risk_url
        return f"{self.action_base_url}/silence{self.action_query_string}"

    @property
    def end_silence_url(self) -> str:
        """The URL that ends the row's own silence, or answers its question with no. Empty if there is none."""
        verdict = self.problem.finding and self.problem.finding.verdict
        if verdict and self.has_verdict and self.may_operate and not self.group:
            return reverse("pages:alert_silence_end", args=[verdict.expectation_id])
        if self.may_end_silence and self.problem.silence:
            return reverse("pages:alert_silence_end", args=[self.problem.silence.pk])
        return ""

    @property
    def is_closed_by_acknowledgment(self) -> bool:
        return self.acknowledgment is not None and self.ending.startswith(ACKNOWLEDGED_BY)

    @property
    def kind_label(self) -> str:
        return self.problem.fault.kind.replace("_", " ")

    @property
    def is_list(self) -> bool:
        """Whether the row expands to other rows instead of to details."""
        return self.group is not None and not self.members

    @property
    def severity(self) -> Severity:
        return self.group.severity if self.group else self.problem.severity

    @property
    def status(self) -> ProblemStatus:
        return self.group.status if self.group else self.problem.status

    @property
    def count(self) -> int:
        return self.group.count if self.group else 1

    @property
    def is_incident(self) -> bool:
        return bool(self.group and self.problem.incident)

    @property
    def is_recovering(self) -> bool:
        """Whether only alerts report the problem, and all of them are about to resolve."""
        states = {alert.state for alert in self.problem.alerts if not alert.is_pending}
        return not self.group and states == {AlertPhase.RECOVERING} and self.problem.detection is None

    @property
    def vhost(self) -> str:
        """The vhost that all the row's problems are in, or an empty string."""
        return self.group.vhost if self.group else self.problem.fault.vhost

    @property
    def teams(self) -> tuple[Team, ...]:
        return self.group.teams if self.group else (self.problem.team,) if self.problem.team else ()

    @property
    def action_base_url(self) -> str:
        """The base URL of the row's acknowledge and silence actions."""
        return self.group.action_base_url if self.group else self.url

    @property
    def action_query_string(self) -> str:
        return self.group.action_query_string if self.group else ""

    @property
    def tone(self) -> str:
        """The color of the severity icon."""
        return self.severity.value if self.problem.active else "idle"

    @property
    def since_before(self) -> bool:
        """Whether the symptom began at `since_ms` or earlier."""
        return self.started_before and self.since_ms == self.started_ms

    @property
    def has_earlier_start(self) -> bool:
        return (self.since_ms or 0) - (self.started_ms or math.inf) >= MINUTE_MS

    @property
    def start_time_text(self) -> str:
        """The start time as text, such as `since 08:27`. Empty if the start is unknown."""
        before = "before " if self.since_before else ""
        return f"since {before}{formats.format_time_of_day(self.since_ms)}" if self.since_ms else ""

    @property
    def duration(self) -> str:
        """How long a resolved problem lasted."""
        return formats.format_duration(((self.ended_ms or 0) - (self.since_ms or 0)) / 1000)

    @property
    def fix_link(self) -> tuple[str, str] | None:
        """The label and URL of the action that fixes the problem, or None if there is no such action."""
        return self.links[0] if self.links and self.links[0][0].endswith("…") else None

    @property
    def fix_label(self) -> str:
        """A one-word label for `fix_link`. An action that may change nothing isn't called a fix."""
        labels = {"Undo…": "Undo…", "Edit…": "Edit…", "Suggest permissions…": "Review…"}
        return labels.get(self.links[0][0], "Fix…")

    @property
    def detail_live_update_key(self) -> str:
        return f"page.need.{self.key}.why"

    @property
    def duration_live_update_key(self) -> str:
        return f"page.need.{self.key}.since"

    @property
    def static_content_key(self) -> tuple[Any, ...]:
        """The parts of the row that aren't updated live. If they change, the page is rendered again."""
        problem = self.problem
        state = self.severity, self.status, problem.sources, self.acknowledgment, problem.silence, self.muted
        place = self.object, problem.broker.name, problem.broker.production, [team.name for team in self.teams]
        start = self.since_ms, self.started_ms, self.started_before
        text = self.title, self.command, self.runbook, self.exception, self.ending
        members = tuple((member.key, member.title) for member in self.members)
        return self.key, text, state, place, start, self.is_recovering, self.is_broker_down, members, self.recipients
