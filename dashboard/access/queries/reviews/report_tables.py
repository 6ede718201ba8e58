"""The sections of a review's report as CSV."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from brokers.access.analysis.levels import PERMISSIONS
from dashboard.access.queries.reviews.report import Report
from dashboard.access.queries.reviews.rows import build_permission_rows, describe_usage_data_limitations
from dashboard.access.queries.through_warren import WarrenAccess
from dashboard.core.csv_format import escape_spreadsheet_formula, format_csv_line, format_iso_timestamp

Rows = Iterator[Sequence[str]]


def iter_csv_lines(report: Report, rows: Rows) -> Iterator[str]:
    """Yield the CSV lines of one report table, starting with the byte-order mark that Excel needs."""
    origin = (report.name, report.broker, "closed" if report.closed_ms else "draft")
    yield "\ufeff" + format_csv_line(["review", "broker", "status", *next(rows)])
    for row in rows:
        yield format_csv_line(map(escape_spreadsheet_formula, [*origin, *row]))


def iter_member_rows(members: WarrenAccess) -> Rows:
    """Yield the table of Warren's members and tokens, which is stored outside the report."""
    yield "type", "account", "token", "can", "certain", "why"
    for one in members.principals or ():
        yield one.kind, one.account, one.token, "; ".join(one.can), "yes" if one.is_certain else "no", one.why
    yield "note", "", "", "", "", members.note


def _format_time(at_ms: int | None) -> str:
    return format_iso_timestamp(at_ms) if at_ms else ""


def _iter_decision_rows(report: Report) -> Rows:
    columns = (f"{name}_{suffix}" for name in PERMISSIONS for suffix in ("before", "used", "suggested", "decided"))
    yield (
        *("user", "vhost", "last_seen", "suggestion", "decision", "comment", "decided_by", "decided_at"),
        *("applied_by", "applied_at", "plan", *columns, "evidence_limits"),
    )
    for entry in report.entries:
        snapshot, cells = entry.reviewed, []
        for line in build_permission_rows(snapshot):
            used = "; ".join(f"{use.verb} {use.full}" for use in line.uses)
            used = used or ("" if line.is_measured else line.no_usage)
            cells += [line.current, used, line.new or "", entry.patterns.get(line.name, "")]
        yield (
            *(entry.user, entry.vhost, _format_time(snapshot.last_seen_ms), snapshot.suggestion.action, entry.decision),
            *(
                entry.comment,
                entry.decided_by,
                _format_time(entry.decided_ms),
                entry.applied_by,
                _format_time(entry.applied_ms),
            ),
            *(str(entry.plan or ""), *cells, " ".join(describe_usage_data_limitations(snapshot))),
        )


def _iter_permission_rows(report: Report) -> Rows:
    yield "user", "tags", "vhost", "topic_exchange", *PERMISSIONS
    for entry in report.entries:
        if entry.final is not None:
            start = entry.user, " ".join(entry.reviewed.tags), entry.vhost
            yield *start, "", *(entry.final[name] for name in PERMISSIONS)
            for topic in entry.reviewed.topics:
                yield *start, topic.exchange, "", topic.write, topic.read
    for client in report.clients:
        yield client.user, "", client.vhost, "", *["unknown"] * len(PERMISSIONS)


def _iter_finding_rows(report: Report) -> Rows:
    yield "severity", "type", "user", "vhost", "finding"
    if report.findings is None:
        yield "unknown", "", "", "", "Warren couldn’t read the findings from the broker."
    if report.gaps:
        yield "unknown", "", "", "", report.gaps
    for finding in report.findings or ():
        yield finding.severity, finding.title, finding.user, finding.vhost, finding.text
    for one in report.refusals or ():
        text = f"RabbitMQ refused access to {one.kind} “{one.name}” at {_format_time(one.last_ms)} (plan {one.plan})."
        yield "critical", "Access refused after a permission change", one.user, one.vhost, text


def _iter_risk_rows(report: Report) -> Rows:
    yield "risk", "user", "vhost", "reason", "accepted_by", "accepted_at", "expires_at"
    for risk in report.risks:
        yield (
            risk.title,
            risk.user,
            risk.vhost,
            risk.reason,
            risk.accepted_by,
            *map(_format_time, (risk.accepted_ms, risk.until_ms)),
        )


def _iter_change_rows(report: Report) -> Rows:
    yield "time", "author", "user", "vhost", "change", "plan"
    for change in report.changes:
        yield (
            format_iso_timestamp(change.at_ms),
            change.author,
            change.user,
            change.vhost,
            change.text,
            str(change.plan or ""),
        )


# The label and the rows of each table. The first row is the header.
TABLES: Final[dict[str, tuple[str, Callable[[Report], Rows]]]] = {
    "decisions": ("Decisions", _iter_decision_rows),
    "permissions": ("Permissions", _iter_permission_rows),
    "findings": ("Findings", _iter_finding_rows),
    "accepted-risks": ("Accepted risks", _iter_risk_rows),
    "changes": ("Changes", _iter_change_rows),
}
