"""Builds the Status page: Warren's own health, followed by the state and cost of polling."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from dashboard.accounts.rights import Rights
from dashboard.cluster.queries.collector.page import CollectorPage, build_collector_page
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.problems.queries.system_problems import (
    SystemProblemRow,
    can_see_system_status,
    list_open_system_problems,
)
from dashboard.problems.system import report
from dashboard.problems.system.status import read_system_status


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
    status = read_system_status(now_ms)
    page = StatusPage(collector, dict(collector.cells), list_open_system_problems(rights))
    _add_table(page, "summary", report.summarize_status(status), rights)
    _add_table(page, "tasks", map(report.describe_task, status.tasks), rights)
    _add_table(page, "channels", (report.describe_channel(status, channel) for channel in status.channels), rights)
    _add_table(page, "backups", map(report.describe_backup, status.backups), rights)
    return page


def _add_table(page: StatusPage, name: str, lines: Iterable[report.StatusLine], rights: Rights) -> None:
    page.tables[name] = []
    for number, line in enumerate(lines):
        key = f"page.{name}.{number}"
        page.tables[name].append((key, line.name))
        page.cells[f"{key}.state"] = Cell(text=line.text, state=line.state)
        page.cells[f"{key}.error"] = Cell(text=line.error if rights.is_global_admin else "")
        page.cells[f"{key}.age"] = Cell(since_ms=line.succeeded_ms, text="" if line.succeeded_ms else "—")
