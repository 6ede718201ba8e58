"""Lists the expectations and work patterns that a user may see."""

from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from django.db.models import QuerySet
from django.http import Http404

from brokers.core.severity import Severity
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.faults import FINDING_PREFIX
from brokers.findings.finding import Finding
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.levels import WAITING
from brokers.findings.silences.matching import find_redundant_questions
from brokers.findings.silences.models import Origin, Silence
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.registry.models import Broker
from brokers.teams.expected import ExpectedDocument
from brokers.teams.models import QueueProfile, Team
from brokers.teams.ownership import load_owners
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.silence_list import can_view_silence
from dashboard.problems.queries.filters import group_similar_problems
from dashboard.problems.queries.grants import can_acknowledge_and_silence
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.teams.queries.directory import VisibleTeams

_ABOUT_PACE = frozenset({Code.NO_CONSUMER, Code.STALLED, Code.FALLING_BEHIND, Code.STUCK_CONSUMER})


def has_work_pattern(finding: Finding) -> bool:
    """Return whether a queue's work pattern could explain the finding."""
    return finding.kind == "queue" and finding.code in _ABOUT_PACE


def is_for_operators(row: Silence) -> bool:
    return row.fault.startswith(FINDING_PREFIX)


def get_expectation_or_404(rights: Rights, broker_id: int, expectation_id: int) -> Silence:
    row = Silence.expectations.filter(broker_id=broker_id, pk=expectation_id).exclude(origin=Origin.REJECTED).first()
    if row is None or not can_view_silence(rights, row):
        raise Http404("This silence has ended, or you don't have access to it.")
    return row


def select_unused_mark(broker_id: int, vhost: str, name: str) -> QuerySet[Silence]:
    own = Silence.expectations.filter(broker_id=broker_id, kind="queue", vhost=vhost, name=name)
    return own.filter(fault=Code.NO_CONSUMER, origin=Origin.USER, recurring=True)


def find_expected_finding(row: Silence) -> Finding | None:
    """Return None while the fault is absent."""
    return get_current_findings(row.broker_id or 0).reported_by_target.get(row.target)


def list_work_patterns(rights: Rights, brokers: Mapping[int, Broker], vhost: str) -> list[QueueProfile]:
    profiles = QueueProfile.objects.filter(broker_id__in=brokers, **{"vhost": vhost} if vhost else {})
    profiles = profiles.exclude(work_pattern="").order_by("broker_id", "vhost", "name")
    return [profile for profile in profiles if rights.can_see_vhost(profile.broker_id, profile.vhost)]


def list_team_patterns(
    rights: Rights, brokers: Mapping[int, Broker], vhost: str
) -> list[tuple[Team, ExpectedDocument]]:
    if not any(team.expected for team in load_owners().teams.values()):
        return []
    directory = VisibleTeams(rights)
    return [
        (team, pattern)
        for team in directory.teams
        for pattern in directory.list_visible_expectations(team)
        if any(fnmatchcase(broker.name, pattern.broker or "*") for broker in brokers.values())
        and (not vhost or fnmatchcase(vhost, pattern.vhost or "*"))
    ]


def find_problem_to_expect(problems: Sequence[Problem]) -> Problem | None:
    """Return the one problem of a row that "Until it gets worse" applies to. A list of similar problems has none."""
    first_row = group_similar_problems(problems)[0]
    lead = next((problem for problem in first_row if problem.finding), None)
    if lead is None or lead.finding is None:
        return None
    is_one_incident = lead.incident is not None and all(problem.incident == lead.incident for problem in problems)
    return lead if len(problems) == 1 or is_one_incident or lead.finding.is_question else None


def list_similar_questions(rights: Rights, broker_id: int, finding: Finding) -> list[Finding]:
    """Return the other open questions about the same fault in a question's vhost that the user may answer."""
    if not finding.is_question:
        return []
    findings = get_current_findings(broker_id).findings
    redundant = find_redundant_questions(findings)
    return [
        other
        for other in findings
        if other.is_question
        and other.target not in redundant
        and other.code == finding.code
        and other.vhost == finding.vhost
        and other.name != finding.name
        and rights.has_role(Role.OPERATOR, broker_id, other.vhost or None, other.get_identity(broker_id).queue)
    ]


def build_no_consumer_finding(vhost: str, name: str, waiting: float) -> Finding:
    """Return the finding to mark before a detector reports it."""
    return Finding(
        code=Code.NO_CONSUMER,
        kind="queue",
        vhost=vhost,
        name=name,
        severity=Severity.WARNING,
        title="No consumers",
        level=waiting if waiting > 0 else 0.0,
        unit=WAITING,
    )


def find_included_fault(broker_id: int, finding: Finding) -> Finding | None:
    """Return the other fault in "No consumers, full in 5 min", which is reported once the filling is expected."""
    snapshot = get_latest_snapshot(broker_id) if finding.code == Code.FILLING else None
    if snapshot is None or finding.slot is None or snapshot.table(Kind.QUEUE).get_value(finding.slot, "consumers") != 0:
        return None
    included = build_no_consumer_finding(finding.vhost, finding.name, finding.messages or 0)
    return None if load_expectations(broker_id).covers(*included.target) else included


def list_other_members(rights: Rights, problem: Problem, now_ms: int) -> list[Problem]:
    """Return the other problems of a problem's incident on which the user is an operator."""
    listed = list_open_problems(rights, problem.broker.pk, None, now_ms, live=True).active
    incident = next((one.incident for one in listed if one.fault == problem.fault), None)
    if incident is None:
        return []
    members = (one for one in listed if one.incident and one.incident.key == incident.key)
    return [one for one in members if one.fault != problem.fault and can_acknowledge_and_silence(rights, one)]


def list_rules_that_keep_firing(problems: Iterable[Problem]) -> list[str]:
    """Return the names of the problems' firing rules. Only a rule on drops skips what is expected."""
    alerts = (alert for one in problems if one.fault.code != Code.LOSING_MESSAGES for alert in one.alerts)
    return sorted({alert.rule.name for alert in alerts if not alert.is_pending})
