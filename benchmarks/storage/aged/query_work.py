"""Measures how many rows the database reads for each query. Unlike time, this doesn't depend on the machine's load."""

import traceback
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any
from unittest.mock import patch

from django.db import connection, transaction
from django.db.backends.utils import CursorWrapper

# SQLite reports the steps of its virtual machine. Reading and rejecting a row takes about this many.
_STEPS_PER_ROW = 5
_ROWS_PER_REPORT = 20
_HELPERS = ("brokers.core.batch_delete", "brokers.core.large_tables", "brokers.core.leases", "dashboard.core.batch")

Queries = dict[str, list[tuple[str, Any]]]


@contextmanager
def capture_queries() -> Iterator[Queries]:
    """Collect the queries of all threads, by the function that ran them."""
    queries: Queries = defaultdict(list)
    execute = CursorWrapper.execute

    def record(cursor: CursorWrapper, sql: str, params: Any = None) -> Any:
        if sql.lstrip("(").startswith(("SELECT", "WITH", "UPDATE", "DELETE")):
            queries[_find_caller()].append((sql, params))
        return execute(cursor, sql, params)

    with patch.object(CursorWrapper, "execute", record):
        yield queries


def measure_by_caller(queries: Queries) -> dict[str, tuple[int, str]]:
    """Run the queries again, to their last row, and roll back."""
    measure = _measure_on_sqlite if connection.vendor == "sqlite" else _measure_on_postgresql
    results = {}
    with transaction.atomic():
        for caller, statements in list(queries.items()):
            work = [(*measure(sql, params), sql) for sql, params in statements]
            _, plan, sql = max(work)
            results[caller] = sum(rows for rows, _, _ in work), f"{plan}\n{sql}"
        transaction.set_rollback(True)
    return results


def _find_caller() -> str:
    for frame, _ in traceback.walk_stack(None):
        module = frame.f_globals.get("__name__", "")
        if module.startswith(("brokers.", "dashboard.")) and module not in _HELPERS:
            return f"{module}.{frame.f_code.co_qualname.partition('.<')[0]}"
    return "other"


def _measure_on_sqlite(sql: str, params: Any) -> tuple[int, str]:
    reports = count()
    with connection.cursor() as cursor:
        plan = "; ".join(row[3] for row in cursor.execute(f"EXPLAIN QUERY PLAN {sql}", params).fetchall())
        connection.connection.set_progress_handler(lambda: next(reports) < 0, _STEPS_PER_ROW * _ROWS_PER_REPORT)
        # COUNT(*) can read a whole table in one step.
        cursor.execute(sql.replace("COUNT(*)", "COUNT(1)"), params).fetchall()
        connection.connection.set_progress_handler(None, 0)
    return next(reports) * _ROWS_PER_REPORT, plan


def _measure_on_postgresql(sql: str, params: Any) -> tuple[int, str]:
    with connection.cursor() as cursor:
        cursor.execute(f"EXPLAIN (ANALYZE, BUFFERS, TIMING OFF, FORMAT JSON) {sql}", params)
        scans = list(_iter_scans(cursor.fetchone()[0][0]["Plan"]))
    plan = "; ".join(f"{scan['Node Type']} {scan.get('Index Name') or scan['Relation Name']}" for scan in scans)
    return sum(map(_count_scanned_rows, scans)), plan


def _count_scanned_rows(scan: dict[str, Any]) -> int:
    rows = (scan["Actual Rows"] + scan.get("Rows Removed by Filter", 0)) * scan["Actual Loops"]
    if "Index Name" not in scan or "Plans" in scan or "= ANY" in scan.get("Index Cond", ""):
        return round(rows)
    # Entries that an index condition rejects appear only as pages, of about 100 each. A lookup needs up to four pages.
    extra_pages = scan["Shared Hit Blocks"] + scan["Shared Read Blocks"] - 4 * (rows + scan["Actual Loops"])
    return round(rows + 100 * max(0, extra_pages))


def _iter_scans(node: dict[str, Any]) -> Iterator[dict[str, Any]]:
    if "Relation Name" in node or "Index Name" in node:
        yield node
    for child in node.get("Plans", ()):
        yield from _iter_scans(child)
