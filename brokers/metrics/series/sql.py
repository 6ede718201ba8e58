"""Raw SQL for the most frequent history queries and inserts.

The ORM takes longer to build these queries than the database takes to run them. With the ORM, query building took a
third of the time of a typical read, and half of the time for which the write lock was held.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from django.db import connection

from brokers.metrics.series.models import Block, Snapshot, Span

_SNAPSHOTS, _SPANS, _BLOCKS = (table._meta.db_table for table in (Snapshot, Span, Block))  # noqa: SLF001 # public, by name


def fetch_index_rows(broker_id: int) -> list[tuple[Any, ...]]:
    """Return the broker's snapshots, whose level is None, and its history periods."""
    sql = (
        f"SELECT NULL, id, at_ms, stored_ms, cadence_ms, complete FROM {_SNAPSHOTS} WHERE broker_id = %s "  # noqa: S608
        f"UNION ALL SELECT level, id, start_ms, end_ms, samples, NULL FROM {_SPANS} WHERE broker_id = %s"
    )
    with connection.cursor() as cursor:
        cursor.execute(sql, [broker_id, broker_id])
        return list(cursor.fetchall())


def iter_snapshot_payloads(ids: Sequence[int]) -> Iterator[tuple[int, bytes]]:
    """Yield (ID, payload), in the order of the IDs."""
    sql = f"SELECT id, payload FROM {_SNAPSHOTS} WHERE id IN ({_build_placeholders(ids)}) ORDER BY id"  # noqa: S608
    return _iter_query_rows(sql, ids)


def iter_sample_times(span_ids: Sequence[int]) -> Iterator[tuple[int, bytes]]:
    """Yield (period ID, encoded sample times), in the order of the IDs."""
    sql = f"SELECT id, ticks FROM {_SPANS} WHERE id IN ({_build_placeholders(span_ids)}) ORDER BY id"  # noqa: S608
    return _iter_query_rows(sql, span_ids)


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
        while rows := cursor.fetchmany(20):
            yield from rows
