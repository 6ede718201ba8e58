"""`/report`: the problems, replays, access changes and capacity of a period."""

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.core import clock
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.accounts.guards import get_broker_or_404
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Number, Text, format_timestamp, serialize_number
from dashboard.core.api.timestamps import FORMATS, parse_timestamp_field
from dashboard.messages.api.replay_schemas import ReplayItem, serialize_replay
from dashboard.problems.api.problems import ProblemItem, serialize_problem
from dashboard.reports.queries.capacity import FORECAST_DAYS, TREND_DAYS, Peak
from dashboard.reports.queries.problems import ReportedProblem
from dashboard.reports.queries.report import build_report
from dashboard.reports.queries.selection import MOST_ROWS, ReportSelection, limit_period
from dashboard.teams.queries.directory import VisibleTeams
from dashboard.timeline.api.timeline import TimelineEvent, serialize_event

router = Router(tags=["timeline"])


class ReportQuery(Schema):
    """The period and scope of a report."""

    from_: str = Field("", alias="from", description=f"{FORMATS}. Defaults to 7 days before `to`.")
    to: str = Field("", description=f"{FORMATS}. Defaults to now.")
    broker_id: BrokerId | None = None
    vhost: Text = Field("", max_length=1020)
    team_id: int | None = None


class ReportProblem(ProblemItem):
    """A problem that was open at some time in the period."""

    duration_s: Number | None = Field(description="Since `symptom_started_at`, including the time outside the period.")
    preceding_change: TimelineEvent | None


class ReportPeak(Schema):
    """The highest memory use or number of connections, or the lowest free disk space."""

    broker_id: int
    node: str | None = Field(description="Null for the broker's total.")
    metric: str = Field(description="`memory_used`, `disk_free` or `connections`.")
    value: Number | None
    limit: Number | None = Field(description="The limit at the peak, or the current one for connections.")
    trend_per_day: Number | None = Field(description=f"A linear fit over 7 to {TREND_DAYS} days before `to`.")
    trend_reaches_limit_at: Moment | None = Field(description=f"Null unless it is within {FORECAST_DAYS} days of `to`.")


class PeriodReport(Schema):
    """A report for a period."""

    start: Moment
    end: Moment
    open_problem_count: int
    resolved_problem_count: int
    problems: list[ReportProblem] = Field(description=f"The {MOST_ROWS} worst, except for Warren's own.")
    replay_count: int
    replays: list[ReplayItem] = Field(description=f"The latest {MOST_ROWS}.")
    access_changes: list[TimelineEvent] | None = Field(description=f"The latest {MOST_ROWS}. Only for operators.")
    has_more_access_changes: bool = Field(description="`GET /timeline` has older ones in the period.")
    peaks: list[ReportPeak] = Field(description="Only for the brokers on which you have a broker-wide role.")


@router.get("/report", operation_id="get_report", response=PeriodReport, summary="Get the report for a period")
def get_report(request: HttpRequest, query: Query[ReportQuery]) -> PeriodReport:
    """Summarize up to 400 days of what you can see, from stored data."""
    rights = get_api_rights(request)
    now_ms = clock.now_ms()
    if query.broker_id is not None:
        get_broker_or_404(rights, query.broker_id)
    team = None if query.team_id is None else VisibleTeams(rights).get_or_404(query.team_id)
    from_ms = parse_timestamp_field("from", query.from_)
    start_ms, end_ms = limit_period(from_ms, parse_timestamp_field("to", query.to), now_ms)
    if from_ms is None:
        start_ms = max(start_ms, end_ms - clock.WEEK_MS)
    if start_ms >= end_ms:
        raise ProblemError(422, errors={"from": "`from` must be in the past, and earlier than `to`."})
    report = build_report(ReportSelection(rights, start_ms, end_ms, query.broker_id, query.vhost, team), now_ms)
    return PeriodReport(
        start=format_timestamp(start_ms),
        end=format_timestamp(end_ms),
        open_problem_count=report.problems.open_count,
        resolved_problem_count=report.problems.resolved_count,
        problems=[_serialize_problem(problem) for problem in report.problems.worst],
        replay_count=report.replay_count,
        replays=[serialize_replay(row.replay) for row in report.replays],
        access_changes=None if report.access_changes is None else list(map(serialize_event, report.access_changes)),
        has_more_access_changes=report.has_more_access_changes,
        peaks=[_serialize_peak(peak) for peak in report.peaks],
    )


def _serialize_problem(problem: ReportedProblem) -> ReportProblem:
    change = serialize_event(problem.change) if problem.change else None
    return ReportProblem(**dict(serialize_problem(problem.row)), duration_s=problem.duration_s, preceding_change=change)


def _serialize_peak(peak: Peak) -> ReportPeak:
    return ReportPeak(
        broker_id=peak.broker.id,
        node=peak.node or None,
        metric=peak.metric,
        value=serialize_number(peak.value),
        limit=serialize_number(peak.limit),
        trend_per_day=serialize_number(peak.per_day),
        trend_reaches_limit_at=format_timestamp(peak.limit_reached_ms),
    )
