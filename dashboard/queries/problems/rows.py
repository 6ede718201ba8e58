"""One row of the problem list, its live cells, and the counts that summarize a list."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, replace

from brokers.health.problem import Severity
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.alerts.firing import Card, FiringRow
from dashboard.queries.alerts.open_alerts import Standing
from dashboard.queries.attention.problem_notice import ProblemNotice, QueuesInState
from dashboard.queries.attention.state_start import group_starts

# Singular and plural, worst first.
_SEVERITIES = {
    Severity.CRITICAL: ("critical", "critical"),
    Severity.WARNING: ("warning", "warnings"),
    Severity.UNKNOWN: ("unknown", "unknown"),
    Severity.NOTICE: ("notice", "notices"),
}


@dataclass(frozen=True, slots=True)
class OpenProblem:
    """A health problem, or the alerts of one rule on one broker (then `alert` and `card` are set).

    `vhost` is None if the problem is not limited to one vhost. `since_before`: it began at `since_ms` or earlier.
    """

    key: str
    severity: Severity
    title: str
    detail: str
    object: str
    url: str
    broker: Broker
    vhost: str | None = None
    command: str = ""
    since_ms: int | None = None
    since_before: bool = False
    lasts: QueuesInState | None = None
    alert: FiringRow | None = None
    card: Card | None = None

    @property
    def silenced(self) -> bool:
        """A silence covers the alert."""
        return self.alert is not None and self.alert.standing is Standing.SILENCED

    @property
    def pending(self) -> bool:
        """The alert's condition holds, but not yet for long enough to fire."""
        return self.alert is not None and self.alert.standing is Standing.PENDING

    @property
    def active(self) -> bool:
        """The problem counts in headlines and badges."""
        return not self.silenced and not self.pending

    @property
    def detail_key(self) -> str:
        """The key of the live cell with `detail`."""
        return f"page.need.{self.key}.why"

    @property
    def since_key(self) -> str:
        """The key of the live cell with the problem's duration."""
        return f"page.need.{self.key}.since"

    @property
    def shape(self) -> Hashable:
        """Everything that pages render outside live cells."""
        alert = self.alert and (self.alert.rule.note, tuple(sorted(entry.key for entry in self.alert.objects)))
        place = self.object, self.url, self.vhost, self.broker.name, self.broker.production
        return self.key, self.severity, self.title, place, self.command, bool(self.since_ms), self.since_before, alert


def from_notice(notice: ProblemNotice, broker: Broker) -> OpenProblem:
    """Return the row of a health problem."""
    return OpenProblem(
        key=notice.key,
        severity=notice.severity,
        title=notice.title,
        detail=notice.detail,
        object=notice.subject,
        url=notice.url,
        broker=broker,
        vhost=notice.vhost,
        command=notice.command,
        since_ms=notice.since_ms,
        lasts=notice.lasts,
    )


def from_alert(card: Card, row: FiringRow, cells: Cells) -> OpenProblem:
    """Return the row of a rule's alerts. `cells` are those that came with the card."""
    value = cells[f"{row.key}.value"].text
    return OpenProblem(
        key=row.key,
        severity=Severity(row.rule.severity),
        title=row.rule.name,
        detail=f"{row.says} · {'Worst' if row.several else 'Current'} value: {value}" if value else row.says,
        object=row.several or row.first.name,
        url=row.first.url,
        broker=card.broker,
        vhost=card.vhost,
        since_ms=cells[f"{row.key}.since"].since_ms,
        alert=row,
        card=card,
    )


def with_starts(problems: Sequence[OpenProblem], now_ms: int) -> tuple[OpenProblem, ...]:
    """Add the start times of queue problems. This reads history, so pass only the rows that are shown."""
    groups = {problem.key: (problem.broker.pk, problem.lasts) for problem in problems if problem.lasts}
    starts = dict(zip(groups, group_starts(list(groups.values()), now_ms), strict=True))
    return tuple(
        replace(problem, since_ms=start.at_ms, since_before=start.before)
        if (start := starts.get(problem.key))
        else problem
        for problem in problems
    )


def problem_cells(problems: Iterable[OpenProblem]) -> Cells:
    """Return the live cells of some rows."""
    cells: Cells = {}
    for problem in problems:
        cells[problem.detail_key] = Cell(text=problem.detail)
        if problem.since_ms:
            cells[problem.since_key] = Cell(since_ms=problem.since_ms)
    return cells


def count_by_severity(problems: Iterable[OpenProblem]) -> str:
    """Count the active problems: `2 critical, 1 warning`. Empty if there are none."""
    counts = Counter(problem.severity for problem in problems if problem.active)
    return ", ".join(
        f"{formats.count(counts[severity])} {words[counts[severity] > 1]}"
        for severity, words in _SEVERITIES.items()
        if counts[severity]
    )
