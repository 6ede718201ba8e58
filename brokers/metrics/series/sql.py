"""Raw SQL for the most frequent history queries and inserts.

The ORM takes longer to build these queries than the database takes to run them. With the ORM, query building took a
third of the time of a typical read, and half of the time for which the write lock was held.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from django.db import connection

from brokers.metrics.series.models import Block, Snapshot, Span

_SNAPSHOTS, _SPANS, _BLOCKS = (table._meta.db_table for table in (Snapshot, Span, Block))  # noqa: SLF001 # public, by name


def fetch_snapshot_rows(broker_id: int, start_ms: int, end_ms: int) -> list[tuple[Any, ...]]:
    """Return (id, at_ms, stored_ms, cadence_ms, complete) for the snapshots in an inclusive time range.

    Rows are ordered by time and ID.
    """
    sql = (
        f"SELECT id, at_ms, stored_ms, cadence_ms, complete FROM {_SNAPSHOTS} "  # noqa: S608 # names of ours
        "WHERE broker_id = %s AND at_ms >= %s AND at_ms <= %s ORDER BY at_ms, id"
    )
    return list(_iter_query_rows(sql, [broker_id, start_ms, end_ms]))


def fetch_history_period_rows(
    broker_id: int, start_ms: int, end_ms: int, levels: Sequence[int]
) -> list[tuple[Any, ...]]:
    """Return (id, level, start_ms, end_ms, ticks) for the history periods that overlap [start_ms, end_ms)."""
    sql = (
        f"SELECT id, level, start_ms, end_ms, ticks FROM {_SPANS} "  # noqa: S608
        f"WHERE broker_id = %s AND level IN ({_build_placeholders(levels)}) AND end_ms > %s AND start_ms < %s "
        "ORDER BY level, start_ms"
    )
    return list(_iter_query_rows(sql, [broker_id, *levels, start_ms, end_ms]))


def iter_block_rows(span_ids: Sequence[int], kind: str, groups: Sequence[int]) -> Iterator[tuple[int, int, bytes]]:
    """Yield the stored blocks of metric values as (period ID, object group, payload) tuples.

    The result may include groups that weren't requested, because nearby groups are queried as one range.
    """
    near = len(groups) > 1 and groups[-1] - groups[0] < 2 * len(groups)
    which = "BETWEEN %s AND %s" if near else f"IN ({_build_placeholders(groups)})"
    sql = (
        f'SELECT span_id, "group", payload FROM {_BLOCKS} '  # noqa: S608
        f'WHERE span_id IN ({_build_placeholders(span_ids)}) AND kind = %s AND "group" {which}'
    )
    # Both psycopg and sqlite3 return bytes.
    yield from _iter_query_rows(sql, [*span_ids, kind, *((groups[0], groups[-1]) if near else groups)])


def insert_blocks(span_id: int, blocks: Iterable[tuple[str, int, bytes]]) -> None:
    """Insert the blocks of one history period, given as (kind, group, payload) tuples."""
    sql = f'INSERT INTO {_BLOCKS} (span_id, kind, "group", payload) VALUES (%s, %s, %s, %s)'  # noqa: S608
    with connection.cursor() as cursor:
        cursor.executemany(sql, [(span_id, *block) for block in blocks])


def _build_placeholders(values: Sequence[object]) -> str:
    return ", ".join(["%s"] * len(values))


def _iter_query_rows(sql: str, values: Sequence[int | str]) -> Iterator[Any]:
    with connection.cursor() as cursor:
        cursor.execute(sql, values)
        while rows := cursor.fetchmany(50):
            yield from rows
