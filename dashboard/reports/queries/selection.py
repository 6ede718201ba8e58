"""What a report covers, and for whom."""

from dataclasses import dataclass

from brokers.teams.models import Team
from dashboard.accounts.rights import Rights
from dashboard.core.time_range.period import Period
from dashboard.core.time_range.window import LONGEST_MS

# Each list in a report has at most this many rows, so that a year costs little more than a week.
MOST_ROWS = 25


@dataclass(frozen=True, slots=True)
class ReportSelection:
    """The period, in Unix milliseconds, and optionally one broker, vhost or team that the reader may see."""

    rights: Rights
    start_ms: int
    end_ms: int
    broker_id: int | None = None
    vhost: str = ""
    team: Team | None = None

    @property
    def period(self) -> Period:
        return Period(self.start_ms, self.end_ms)

    @property
    def owner(self) -> str:
        """The value of the problem list's owner filter."""
        return str(self.team.pk) if self.team else ""


def limit_period(start_ms: int | None, end_ms: int | None, now_ms: int) -> tuple[int, int]:
    """Return a period that ends no later than now, and is no longer than history is kept."""
    end_ms = now_ms if end_ms is None else min(end_ms, now_ms)
    return max(start_ms or 0, end_ms - LONGEST_MS), end_ms
