"""Finds who gets each row of the problem list."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cache, partial

from django.urls import reverse

from brokers.alerts.models import Recipient
from brokers.core.text.wording import format_quantity
from brokers.notifications.routing.evidence import Evidence, iter_evidence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.teams.routing import NotificationRoute
from dashboard.accounts.rights import Rights
from dashboard.accounts.rule_access import RuleAccess
from dashboard.alerts.queries.recipients import RecipientReader, Recipients
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.system_problems import SystemProblemRow
from dashboard.problems.system.notifications import choose_system_channels, list_working_channels

_AFTER_CAUSE = "if it outlasts its cause"


def add_recipients(
    rights: Rights, rows: Sequence[ProblemRow], groups: Iterable[Sequence[Problem]], now_ms: int
) -> tuple[ProblemRow, ...]:
    """Set `recipients` on each row that can notify. `groups` holds the problems of each row."""
    if not rows:
        return ()
    reader = _ProblemRecipients(rights, now_ms)
    return tuple(
        replace(row, recipients=reader.describe(group, is_muted=bool(row.muted)))
        for row, group in zip(rows, groups, strict=True)
    )


def add_system_recipients(
    rights: Rights, rows: Sequence[SystemProblemRow], now_ms: int
) -> tuple[SystemProblemRow, ...]:
    if all(row.ended_ms for row in rows):
        return tuple(rows)
    general, working = list_working_channels(now_ms)
    fix_url = reverse("pages:alert_channels") if rights.is_global_admin else ""
    described = []
    for row in rows:
        names = tuple(channel.name for channel in choose_system_channels(row.kind, row.severity, general, working))
        described.append(replace(row, recipients=Recipients(names, fix_url=fix_url)))
    return tuple(described)


class _ProblemRecipients(RecipientReader):
    def __init__(self, rights: Rights, now_ms: int) -> None:
        super().__init__(rights)
        self._now_ms = now_ms
        self._get_notified_teams = cache(_load_notified_teams)
        self._get_rule_access = cache(partial(RuleAccess.from_rights, rights))

    def describe(self, problems: Sequence[Problem], *, is_muted: bool) -> Recipients | None:
        found, condition = self._select_evidence(problems)
        if is_muted and not condition and all(one.alert for one in found):
            condition = "if it lasts"
        if not found:
            return None
        routes: list[NotificationRoute] = []
        routed = set()
        for evidence in found:
            audience = self.get_audience(evidence.problem.fault.broker_id)
            for route in audience.list_routes(evidence, self._iter_notified_teams(evidence)):
                routes.append(route)
                if route.channels:
                    routed.add(evidence.problem.fault)
        missed = [evidence for evidence in found if evidence.problem.fault not in routed]
        count = len({evidence.problem.fault for evidence in missed})
        recipients = self.describe_routes(routes, format_quantity(count, "problem") if count else "")
        if missed and (rule := missed[0].rule) and self._get_rule_access().may_edit(rule):
            recipients = replace(recipients, fix_url=reverse("pages:alert_rule", args=[rule.pk]))
        escalates = condition in {"", _AFTER_CAUSE} and not all(one.is_acknowledged for one in found)
        return replace(recipients, condition=condition, escalation=recipients.escalation if escalates else ())

    def _select_evidence(self, problems: Sequence[Problem]) -> tuple[list[Evidence], str]:
        """Return the evidence that notifies now, or else the evidence that will, and when."""
        found = (one for problem in problems for one in iter_evidence(problem, self._now_ms))
        firing = [one for one in found if not (one.alert and one.alert.is_pending)]
        if audible := [one for one in firing if not one.is_silenced]:
            if audible[0].problem.broker.paused:
                return audible, "after polling resumes"
            return audible, _AFTER_CAUSE if all(one.alert and one.alert.cause for one in audible) else ""
        if firing:
            return firing, "after the silence"
        waiting = [Evidence.from_alert(problem, alert) for problem in problems for alert in problem.alerts]
        return waiting, "after the silence" if problems[0].status is ProblemStatus.SILENCED else "if it lasts"

    def _iter_notified_teams(self, evidence: Evidence) -> Iterator[int]:
        """This is lazy, because only a problem without an owner needs the query."""
        if self.owners.teams:
            yield from self._get_notified_teams(evidence.problem.fault.broker_id).get(evidence.id, ())


def _load_notified_teams(broker_id: int) -> dict[int | str, list[int]]:
    rows = Recipient.objects.filter(broker_id=broker_id, closed_ms=None, sent_ms__isnull=False).exclude(team_id=0)
    teams: dict[int | str, list[int]] = defaultdict(list)
    for alert_id, key, team_id in rows.values_list("alert_id", "problem_key", "team_id"):
        teams[alert_id or key].append(team_id)
    return teams
