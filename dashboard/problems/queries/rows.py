"""Formats problems as rows for display.

Formatting is slow because it reads metrics and their history, so pass only the problems that will be shown.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

from django.urls import reverse

from brokers.alerts.models import Alert
from brokers.alerts.rules.built_in import GENERIC_NOTES
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.core.text import formats
from brokers.core.text.queue_links import build_queue_url
from brokers.core.text.wording import format_quantity
from brokers.detection.detector import Schedule
from brokers.detection.registry import get_detectors
from brokers.findings.models import Occurrence, Source
from brokers.findings.silences.models import Silence
from brokers.metrics.series.metrics import Kind
from brokers.notifications.routing.recurring import WITHIN_MS, RecurringAlertDetector, can_mute_as_recurring
from brokers.polling.state import Condition
from brokers.problems.acknowledgments import Acknowledgment
from brokers.problems.links import get_problem_url
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import select_starting_symptoms
from brokers.problems.wording import describe_problem, get_problem_object_name, get_problem_object_url
from brokers.registry.unreachable_address import get_unreachable_status
from brokers.teams.ownership import Owners, load_owners
from dashboard.accounts.rights import Permission, Rights, Role
from dashboard.alerts.queries.silence_list import can_end_silence, can_view_silence
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import Cell, Cells
from dashboard.problems.queries.failures import FailureReader
from dashboard.problems.queries.filters import is_incident_cause, is_queue_incident
from dashboard.problems.queries.grants import can_acknowledge_and_silence
from dashboard.problems.queries.groups import describe_incident, select_operable_problems, summarize_group
from dashboard.problems.queries.row import ProblemRow


def build_problem_rows(
    rights: Rights,
    all_facts: Iterable[VisibleBrokerState],
    groups: Sequence[Sequence[Problem]],
    now_ms: int,
    filters: Mapping[str, str] | None = None,
) -> tuple[ProblemRow, ...]:
    """Return one row for each group. A group's links and actions keep the list's `filters`."""
    if not groups:
        return ()
    described = [group if is_queue_incident(group) else group[:1] for group in groups]
    singles = iter(_build_single_rows(rights, all_facts, [one for group in described for one in group], now_ms))
    reader = FailureReader(rights)
    rows = []
    for group, problems in zip(groups, described, strict=True):
        members = tuple(next(singles) for _ in problems)
        row = members[0]
        if len(members) > 1:
            row = _build_queue_incident_row(members, filters or {})
        elif len(group) > 1:
            row = _build_group_row(rights, row, group, filters or {})
        if not row.is_list and (failures := reader.list_failures(group, row.started_ms or now_ms)):
            row = replace(row, failures=failures)
        rows.append(row)
    return tuple(rows)


def _build_single_rows(
    rights: Rights, all_facts: Iterable[VisibleBrokerState], problems: Sequence[Problem], now_ms: int
) -> list[ProblemRow]:
    by_id = {facts.id: facts for facts in all_facts}
    owners = run_query_once_per_batch("owners", load_owners)
    occurrences = Occurrence.objects.in_bulk([problem.stored.id for problem in problems if problem.stored])
    mutes = _describe_muted_alerts(problems, now_ms)
    rows = []
    for problem in problems:
        occurrence = occurrences.get(problem.stored.id) if problem.stored else None
        row = _build_row(rights, by_id[problem.broker.pk], problem, occurrence, owners, now_ms)
        if problem.source == Source.PERMISSIONS:
            row = _apply_risk_actions(rights, row)
        if muted := next((mutes[alert.id] for alert in problem.notifying if alert.id in mutes), ""):
            row = replace(row, muted=muted)
        rows.append(row)
    return rows


def build_live_problem_values(rows: Iterable[ProblemRow]) -> Cells:
    cells: Cells = {}
    for row in rows:
        for described in (row, *row.symptoms):
            cells[described.detail_live_update_key] = Cell(text=described.detail)
        if row.since_ms and row.problem.status is not ProblemStatus.RESOLVED:
            cells[row.duration_live_update_key] = Cell(since_ms=row.since_ms)
    return cells


def _build_row(
    rights: Rights,
    facts: VisibleBrokerState,
    problem: Problem,
    occurrence: Occurrence | None,
    owners: Owners,
    now_ms: int,
) -> ProblemRow:
    fault = problem.fault
    finding = problem.finding
    title, detail = describe_problem(facts, problem, occurrence)
    since_ms = problem.title_since_ms
    if _is_outdated(facts, problem):
        detail = f"No current data. At the last check: {detail}" if detail else "No current data."
    elif finding and finding.last_loss_ms and (minutes := (now_ms - finding.last_loss_ms) // MINUTE_MS) > 0:
        detail += f" The last confirmed loss was {formats.format_duration(60 * minutes)} ago."
    notes = [alert.rule.note.strip() for alert in filter(None, (problem.alert, *problem.alerts))]
    if problem.detection:  # it has more specific advice
        notes = [note for note in notes if note not in GENERIC_NOTES]
    runbook = next(filter(_is_url, notes), "")
    if not runbook and fault.vhost:
        is_queue = fault.kind == Kind.QUEUE
        owner = problem.get_ownership(owners) if is_queue else owners.get_vhost_ownership(problem.broker, fault.vhost)
        runbook = owner.runbook
    # Comments on a problem of the whole broker may name other vhosts.
    sees_comments = bool(fault.vhost) or rights.can_see_whole_broker(fault.broker_id)
    acknowledgment = _get_acknowledgment(problem, occurrence)
    is_resolved = problem.status is ProblemStatus.RESOLVED
    may_operate = not is_resolved and can_acknowledge_and_silence(rights, problem)
    # Changing permissions requires an administrator.
    may_fix = (
        rights.has_role(Role.ADMINISTRATOR, fault.broker_id) if problem.source == Source.PERMISSIONS else may_operate
    )
    links = finding.links if finding and may_fix else ()
    if fault.is_failure_group and (source := finding or occurrence):
        links = (
            source.links if rights.has_permission(Permission.PEEK, fault.broker_id, fault.vhost, fault.queue) else ()
        )
    is_broker_down = facts.condition is Condition.UNREACHABLE and not facts.no_room
    return ProblemRow(
        problem=problem,
        key=f"{fault.key}-{occurrence.pk}" if occurrence and occurrence.ended_ms else fault.key,
        title=title,
        detail=detail,
        object=get_problem_object_name(facts, problem),
        url=get_problem_url(fault),
        object_url=get_problem_object_url(problem, sees_nodes=facts.sees_all_vhosts),
        command=finding.command if finding else "",
        runbook=runbook,
        note=next((note for note in notes if note and not _is_url(note)), ""),
        # A label with an ellipsis is an action on the broker.
        links=tuple((label, url) for label, url in links if not (is_broker_down and label.endswith("…"))),
        is_broker_down=is_broker_down,
        started_ms=problem.since_ms,
        started_before=problem.since_before,
        since_ms=since_ms or problem.since_ms,
        ended_ms=(occurrence.ended_ms or occurrence.missing_ms or now_ms) if occurrence and is_resolved else None,
        acknowledgment=replace(acknowledgment, comment="") if acknowledgment and not sees_comments else acknowledgment,
        silence=problem.silence if problem.silence and can_view_silence(rights, problem.silence) else None,
        may_operate=may_operate,
        ending=occurrence.ending if occurrence and is_resolved else "",
        # A wider silence is ended on the Silenced tab, where its extent is visible.
        may_end_silence=may_operate and _can_end_silence_here(rights, problem.silence),
    )


def _apply_risk_actions(rights: Rights, row: ProblemRow) -> ProblemRow:
    """Give a permission risk the actions that the user has under Access. See templates/access/finding.html."""
    fault = row.problem.fault
    found = row.problem.finding.links if row.problem.finding else ()
    urls = {name: reverse(f"pages:access_{name}", args=[fault.broker_id]) for name in ("accept", "edit", "close")}
    accept_url = next((url for _, url in found if url.startswith(urls["accept"])), "")
    if not accept_url:
        return row
    is_admin = rights.has_role(Role.ADMINISTRATOR, fault.broker_id)
    is_allowed = {
        urls["accept"]: False,
        urls["edit"]: is_admin,
        urls["close"]: rights.has_permission(Permission.CLOSE, fault.broker_id, fault.vhost),
    }
    links = [(label, url) for label, url in found if is_allowed.get(urlsplit(url).path, True)]
    if is_admin and parse_qs(urlsplit(accept_url).query)["code"] == ["no_access"]:
        query = {"operation": "set_permissions", "user": fault.name}
        links.insert(0, ("Set permissions…", reverse("pages:access_edit", args=[fault.broker_id], query=query)))
    row = replace(row, links=() if row.is_broker_down else tuple(links))
    # A risk that notifies is silenced like any other problem.
    return replace(row, risk_url=accept_url if is_admin else "") if row.problem.is_recommendation else row


def _is_outdated(facts: VisibleBrokerState, problem: Problem) -> bool:
    finding = problem.finding
    if finding is None or finding.is_event or (detector := get_detectors().get(finding.detector)) is None:
        return False
    # Polls can fall back to another node, but the background checks need the management URL.
    is_cut_off = detector.schedule is not Schedule.POLL and get_unreachable_status(problem.broker) is not None
    return is_cut_off or not facts.has_fresh_data


def _build_queue_incident_row(members: tuple[ProblemRow, ...], filters: Mapping[str, str]) -> ProblemRow:
    lead = members[0]
    fault = lead.problem.fault
    problems = [member.problem for member in members]
    summary = summarize_group(problems, problems, filters)
    starting = {problem.fault for problem in select_starting_symptoms(problems)}
    dated = [member for member in members if member.started_ms and member.problem.fault in starting]
    first = min(dated, key=lambda member: member.started_ms or 0, default=lead)
    groups = sum(problem.fault.is_failure_group for problem in problems)
    is_about_groups = fault.is_failure_group and groups > 1
    return replace(
        lead,
        key=summary.key,
        detail=f"{format_quantity(groups, 'failure group')} are new or reopened." if is_about_groups else lead.detail,
        object=formats.format_display_name(lead.problem.source_queue),
        object_url=build_queue_url(fault.broker_id, fault.vhost, lead.problem.source_queue),
        group=summary,
        members=members,
        note=next((member.note for member in members if member.note), ""),
        runbook=next((member.runbook for member in members if member.runbook), ""),
        command=next((member.command for member in members if member.command), ""),
        acknowledgment=None if summary.status is ProblemStatus.OPEN else lead.acknowledgment,
        may_end_silence=False,
        started_ms=first.started_ms,
        started_before=first.started_before,
    )


def _build_group_row(
    rights: Rights, row: ProblemRow, group: Sequence[Problem], filters: Mapping[str, str]
) -> ProblemRow:
    operable = select_operable_problems(rights, group)
    problem, summary = row.problem, summarize_group(group, operable, filters)
    title = problem.incident.title if problem.incident else problem.title
    has_one_cause = problem.incident is not None and not problem.incident.queue
    names_cause = has_one_cause and is_incident_cause(problem) and problem.fault.kind != Kind.BROKER
    example = f"{formats.isolate_bidi_text(row.object)}: {row.detail}" if row.detail else ""
    starts = [(one.since_ms, not one.since_before) for one in group if one.since_ms]
    started_ms, is_exact = min(starts, default=(None, True))
    return replace(
        row,
        key=summary.key,
        title=title,
        detail=describe_incident(group) if has_one_cause else example,
        object=f"{row.object} · {summary.label}" if names_cause else summary.label,
        url=summary.url,
        object_url=summary.url,
        group=summary,
        acknowledgment=None if summary.status is ProblemStatus.OPEN else row.acknowledgment,
        may_operate=bool(operable),
        command="",
        links=(),
        risk_url=None if row.risk_url is None else "",
        may_end_silence=False,
        since_ms=row.since_ms if is_incident_cause(problem) else started_ms,
        started_ms=started_ms,
        started_before=not is_exact or len(starts) < len(group),
    )


def _get_acknowledgment(problem: Problem, occurrence: Occurrence | None) -> Acknowledgment | None:
    if problem.status is ProblemStatus.OPEN or occurrence is None or occurrence.acknowledged_ms is None:
        return None
    return Acknowledgment(occurrence.acknowledged_ms, occurrence.acknowledged_by, occurrence.comment)


def _describe_muted_alerts(problems: Iterable[Problem], now_ms: int) -> dict[int, str]:
    """Explain, by alert ID, each alert that is muted because it has repeatedly resolved by itself."""
    alerts = (alert for problem in problems if problem.status is ProblemStatus.OPEN for alert in problem.notifying)
    ids = [alert.id for alert in alerts if can_mute_as_recurring(alert.rule.kind, alert.rule.measure)]
    if not ids:
        return {}
    recurrences = RecurringAlertDetector(now_ms)
    return {
        alert.pk: (
            f"This problem resolved by itself {mute.times} times in {WITHIN_MS // DAY_MS} days, so it is silenced. "
            f"Warren will notify if it is still open at {formats.format_time_of_day(mute.until_ms)}."
        )
        for alert in Alert.objects.filter(pk__in=ids).exclude(recipients__sent_ms__gt=0).select_related("rule")
        if (mute := recurrences.find_mute_for_alert(alert))
    }


def _can_end_silence_here(rights: Rights, silence: Silence | None) -> bool:
    is_narrow = silence is not None and bool(silence.fault) and len(silence.exact_names) <= 1
    return silence is not None and is_narrow and can_end_silence(rights, silence)


def _is_url(note: str) -> bool:
    return note.startswith(("https://", "http://")) and len(note.split()) == 1
