"""Sends the summary of last week's report to the channels that are set to get it."""

import datetime as dt
from collections.abc import Iterator, Sequence

from django.db import transaction
from django.db.models import QuerySet
from django.urls import reverse
from django.utils import timezone

from brokers.alerts.models import Channel, Notification, WeeklyReport
from brokers.core import clock
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.jobs.periodic.parts import isolate_row
from brokers.notifications.message import Message, to_plain_line
from brokers.notifications.outbox import enqueue_notification
from brokers.teams.models import Team
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.reports.queries.capacity import Peak
from dashboard.reports.queries.problems import ReportedProblem
from dashboard.reports.queries.report import Report, build_report
from dashboard.reports.queries.selection import ReportSelection

# Anyone may read a channel, so it gets only what a viewer can see. That excludes access changes.
_VIEWER = Rights(scopes=frozenset({Scope(Role.VIEWER)}))
# Unix time began on a Thursday.
_FIRST_MONDAY_MS = 4 * clock.DAY_MS
_MOST_PROBLEMS = 5


def queue_weekly_reports() -> int:
    """Queue each summary that a channel hasn't been sent this week, and return how many there were."""
    now_ms = clock.now_ms()
    monday_ms = now_ms - (now_ms - _FIRST_MONDAY_MS) % clock.WEEK_MS
    queued = 0
    for team in (None, *Team.objects.order_by("name")):
        with isolate_row(_build_title(team)):
            if _select_waiting_channels(team, monday_ms).exists():
                queued += _queue_report(team, monday_ms, now_ms)
    return queued


def _queue_report(team: Team | None, monday_ms: int, now_ms: int) -> int:
    with timezone.override(dt.UTC):
        report = build_report(ReportSelection(_VIEWER, monday_ms - clock.WEEK_MS, monday_ms, team=team), now_ms)
        message = _build_summary(report, now_ms)
    if report.first_poll_ms >= monday_ms:
        return 0
    with transaction.atomic():
        # After waiting for the locks, a new query sees what another worker has just queued.
        list(Channel.objects.select_for_update().exclude(weekly_report=WeeklyReport.OFF).order_by("pk"))
        channels = list(_select_waiting_channels(team, monday_ms))
        for channel in channels:
            enqueue_notification(message, channel.pk, team_id=team.pk if team else 0)
    return len(channels)


def _build_title(team: Team | None) -> str:
    return f"Weekly report for {team.name}" if team else "Weekly report"


def _select_waiting_channels(team: Team | None, monday_ms: int) -> QuerySet[Channel]:
    """The stored notification is the record that a week's summary was sent."""
    channels = Channel.objects.filter(enabled=True, weekly_report=WeeklyReport.TEAMS if team else WeeklyReport.ALL)
    if team:
        channels = channels.filter(name__in=team.notify)
    sent = Notification.objects.filter(kind=Notification.Kind.REPORT, created_ms__gte=monday_ms)
    return channels.exclude(pk__in=sent.filter(team_id=team.pk if team else 0).values("channel"))


def _build_summary(report: Report, now_ms: int) -> Message:
    selection = report.selection
    team = selection.team
    lines = [
        f"Problems: {report.problems.resolved_count:,} resolved, {report.problems.open_count:,} still open",
        *map(_describe_problem, report.problems.worst[:_MOST_PROBLEMS]),
        f"Replays: {report.replay_count:,}",
        # A team's channel gets nothing about the nodes, which all teams share.
        *_iter_capacity_lines(() if team else report.peaks),
    ]
    if report.first_poll_ms > selection.start_ms:
        lines.append(f"No data before {formats.to_datetime(report.first_poll_ms, dt.UTC):%d %b %H:%M}")
    query = selection.period.query | ({"team": selection.owner} if team else {})
    return Message(
        status=Notification.Kind.REPORT.value,
        title=to_plain_line(f"{_build_title(team)}: {selection.period.label} UTC"),
        at_ms=now_ms,
        lines=tuple(map(to_plain_line, lines)),
        severity=Severity.NOTICE.value,
        link=reverse("pages:report", query=query),
        team=team.name if team else "",
    )


def _describe_problem(problem: ReportedProblem) -> str:
    row = problem.row
    place = ", ".join(dict.fromkeys(filter(None, (row.object, row.problem.fault.vhost, row.problem.broker.name))))
    line = f"- {row.title} ({place}): {problem.duration_text}{'' if row.ended_ms else ', still open'}"
    return f"{line}. {problem.change.lead_time}: {problem.change.title}" if problem.change else line


def _iter_capacity_lines(peaks: Sequence[Peak]) -> Iterator[str]:
    """Describe each metric's peak that came closest to its limit, and the trend that reaches a limit first."""
    for metric in dict.fromkeys(peak.metric for peak in peaks):
        worst = max((peak for peak in peaks if peak.metric == metric), key=lambda peak: (peak.share, peak.value))
        yield f"{worst.label}: {worst.value_text}, {worst.limit_text} ({worst.place})"
        dates = [(one.limit_reached_ms, one.place) for one in peaks if one.metric == metric and one.limit_reached_ms]
        for at_ms, place in sorted(dates)[:1]:
            day = formats.to_datetime(at_ms, dt.UTC)
            yield f"- Its straight-line trend reaches the limit around {day:%d %b} ({place})"
