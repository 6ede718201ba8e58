"""Reports Warren's own health in `doctor`."""

from collections.abc import Iterator

from brokers.core import clock
from brokers.findings.system import SystemKind
from brokers.notifications.channels.services import get_deprecation_warning
from dashboard.common.process_checks.finding import Finding
from dashboard.integrations.cli.output import escape_for_terminal
from dashboard.problems.system.report import summarize_status
from dashboard.problems.system.status import SystemStatus

_AREAS: dict[str, str] = {
    SystemKind.TASK: "Tasks",
    SystemKind.STALL: "Tasks",
    SystemKind.CHANNEL: "Channels",
    SystemKind.SILENCE: "Channels",
    SystemKind.BACKUP: "Backups",
    SystemKind.DISK: "Data disk",
    SystemKind.TOKEN: "API tokens",
}


def check_system_status() -> Iterator[Finding]:
    """Yield each area's problems, or else its summary. Only a critical problem fails the check."""
    status = SystemStatus(clock.now_ms())
    for line in summarize_status(status):
        problems = [one for one in status.active_problems if _AREAS[one.kind] == line.name]
        for problem in problems:
            detail = f"{problem.title}. {problem.detail} {problem.error}".strip()
            yield Finding(
                line.name, escape_for_terminal(detail), problem.advice, is_warning=problem.severity != "critical"
            )
        if not problems:
            yield Finding(
                line.name,
                escape_for_terminal(f"{line.text} {line.error}".strip()),
                "See Settings › Brokers." if line.is_failing else "",
                is_warning=True,
                is_notice=line.state == "notice",
            )
    for channel in status.channels:
        if warning := get_deprecation_warning(channel):
            yield Finding("Channels", escape_for_terminal(f"{channel.name} is deprecated."), warning, is_warning=True)
