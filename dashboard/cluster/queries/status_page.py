"""Builds the status in Settings › Brokers: Warren's own health, followed by the state and cost of polling."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from brokers.core.text.wording import format_quantity
from dashboard.accounts.rights import Rights
from dashboard.cluster.queries.collector.page import CollectorPage, build_collector_page
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.problems.queries.system_problems import (
    SystemProblemRow,
    can_see_system_status,
    list_open_system_problems,
)
from dashboard.problems.system import report
from dashboard.problems.system.status import SystemStatus


@dataclass(frozen=True, slots=True)
class StatusPage:
    collector: CollectorPage
    cells: Cells
    problems: tuple[SystemProblemRow, ...] = ()
    # The live update key and the name of each row, by table. Empty if the user may see only polling.
    tables: dict[str, list[tuple[str, str]]] = field(default_factory=dict)

    def build_live_view(self) -> View:
        polling = self.collector.build_live_view()
        shape = hash_static_content(polling.shape, self.problems, self.tables)
        return View(cells=self.cells, order=polling.order, at_ms=polling.at_ms, shape=shape)


def build_status_page(rights: Rights, now_ms: int) -> StatusPage:
    collector = build_collector_page(rights, now_ms)
    if not can_see_system_status(rights):
        return StatusPage(collector, collector.cells)
    status = SystemStatus(now_ms)
    active_ids = {problem.pk for problem in status.active_problems}
    problems = tuple(replace(row, is_resolving=row.id not in active_ids) for row in list_open_system_problems(rights))
    page = StatusPage(collector, dict(collector.cells), problems)
    summary = report.summarize_status(status)
    page.cells["page.headline"] = _build_headline(page, status, summary)
    _add_table(page, "summary", summary, rights)
    tasks = sorted(map(report.describe_task, status.tasks), key=lambda line: line.state in {"ok", "idle"})
    _add_table(page, "tasks", tasks, rights)
    _add_table(page, "channels", (report.describe_channel(status, channel) for channel in status.channels), rights)
    _add_table(page, "backups", map(report.describe_backup, status.backups), rights)
    return page


def _build_headline(page: StatusPage, status: SystemStatus, summary: Sequence[report.StatusLine]) -> Cell:
    """Return the worst news on the page."""
    polling = Cell(text=page.collector.detail, state=page.collector.running.state)
    # Waiting a few seconds for the first poll is no fault.
    if polling.state == "critical" or (polling.state == "unknown" and not page.problems):
        return polling
    if status.heartbeat_blockers:
        return Cell(text=" ".join(["Notifications may reach nobody.", *status.heartbeat_blockers]), state="critical")
    if active := [row for row in page.problems if not row.is_resolving]:
        text = active[0].title if len(active) == 1 else f"{len(active):,} system problems are open"
        return Cell(text=f"{text}.", state=active[0].severity.value)
    if areas := [line.name for line in summary if line.is_failing]:
        return Cell(text=f"Needs attention: {', '.join(areas)}.", state="warning")
    if page.problems and polling.state != "warning":
        return Cell(text=f"{format_quantity(len(page.problems), 'system problem')} resolving.", state="notice")
    return polling


def _add_table(page: StatusPage, name: str, lines: Iterable[report.StatusLine], rights: Rights) -> None:
    page.tables[name] = []
    for number, line in enumerate(lines):
        key = f"page.{name}.{number}"
        page.tables[name].append((key, line.name))
        page.cells[f"{key}.state"] = Cell(text=line.text, state=line.state)
        page.cells[f"{key}.error"] = Cell(text=line.error if rights.is_global_admin else "")
        page.cells[f"{key}.age"] = Cell(since_ms=line.succeeded_ms, text="" if line.succeeded_ms else "—")
