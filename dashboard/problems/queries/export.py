"""Exports problems as CSV."""

from collections.abc import Iterator, Sequence
from itertools import batched

from brokers.findings.models import Occurrence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.registry.slots import BATCH
from dashboard.core.csv_format import escape_spreadsheet_formula, format_csv_line, format_iso_timestamp
from dashboard.problems.queries.system_problems import SystemProblemRow

_TEXTS = ("key", "broker", "vhost", "kind", "name", "title", "severity", "status", "team", "ending", "acknowledged_by")
_TIMES = ("started_at", "symptom_started_at", "acknowledged_at", "resolved_at")


def iter_csv_chunks(problems: Sequence[Problem], system: Sequence[SystemProblemRow]) -> Iterator[bytes]:
    yield ("\ufeff" + format_csv_line((*_TEXTS, *_TIMES))).encode()
    for batch in batched(problems, BATCH, strict=False):
        records = Occurrence.objects.in_bulk([problem.stored.id for problem in batch if problem.stored])
        lines = (_format_line(one, records.get(one.stored.id if one.stored else 0, Occurrence())) for one in batch)
        yield "".join(lines).encode()
    yield "".join(map(_format_system_line, system)).encode()


def _format_line(problem: Problem, record: Occurrence) -> str:
    fault = problem.fault
    is_over = problem.status is ProblemStatus.RESOLVED
    if problem.status is ProblemStatus.OPEN:
        record = Occurrence()  # It may have outgrown an acknowledgment.
    place = fault.key, problem.broker.name, fault.vhost, fault.kind, fault.name
    state = problem.title, problem.severity.value, problem.status.value, problem.team.name if problem.team else ""
    texts = *place, *state, record.ending if is_over else "", record.acknowledged_by
    ended_ms = (record.ended_ms or record.missing_ms) if is_over else None
    return _format_cells(texts, (problem.since_ms, problem.title_since_ms, record.acknowledged_ms, ended_ms))


def _format_system_line(row: SystemProblemRow) -> str:
    place = f"system-{row.id}", "Warren", "", row.kind, row.name
    texts = *place, row.title, row.severity.value, row.status.value, "", "", row.acknowledged_by
    return _format_cells(texts, (row.started_ms, row.started_ms, row.acknowledged_ms, row.ended_ms))


def _format_cells(texts: Sequence[str], times: Sequence[int | None]) -> str:
    cells = *map(escape_spreadsheet_formula, texts), *(format_iso_timestamp(at) if at else "" for at in times)
    return format_csv_line(cells)
