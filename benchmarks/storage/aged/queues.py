"""Stores broker 1's lasting and deleted queues, and their history at every resolution."""

import numpy as np
from django.db import connection

from benchmarks.storage.aged.cluster import LASTING_QUEUES, get_queue_name
from benchmarks.storage.aged.rows import FULL_DAYS, TIME, Past, Sql
from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.metrics.series.blocks import GROUP
from brokers.metrics.series.generated import Objects, get_sample_interval_ms, write_synthetic_window
from brokers.metrics.series.levels import MERGED_WINDOW_MS, Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Span
from brokers.metrics.series.retention import Retention
from brokers.registry.models import Broker, BrokerObject, ObjectRevision
from brokers.registry.slots import ObjectName, assign_object_ids

# Long enough to be kept for the whole retention.
_LIFE_MS = 2 * HOUR_MS
_FIRST_SLOT = 1024


def insert_queues(past: Past) -> None:
    names = [ObjectName("/", get_queue_name(number)) for number in range(LASTING_QUEUES)]
    assign_object_ids(Broker.objects.get(pk=1), Kind.QUEUE, names, past.end_ms - past.days * DAY_MS)
    count = past.rows * past.days // FULL_DAYS
    slot = Sql(f"i - {past.rows - count} + {_FIRST_SLOT}")
    past.insert(
        BrokerObject,
        offset=_FIRST_SLOT,
        broker=1,
        kind="queue",
        slot=slot,
        vhost="/",
        name=Sql("'celeryev.' || (i * 7919 % 100) || '0a1b2c-3d4e-4f5a-8b6c-' || (100000000000 + i)"),
        detail=b'{"type":"classic","durable":false,"auto_delete":true,"node":"rabbit@busy"}',
        revision=slot,
        first_seen_ms=Sql(f"t - {_LIFE_MS}"),
        gone_ms=TIME,
    )
    following = _FIRST_SLOT + count + 1
    ObjectRevision.objects.filter(broker=1).update(value=following, next_slots={"queue": following})
    for level in Level:
        _write_history(past, level)


def _write_history(past: Past, level: Level) -> None:
    """Encode the queues' values once, and copy that block to each group of queues that lived in each window."""
    window_ms = MERGED_WINDOW_MS if level is Level.RAW else level.window_ms
    kept_ms = min(past.days * DAY_MS, Retention().get_duration_ms(level))
    samples = window_ms // get_sample_interval_ms(level)
    totals = {Kind.BROKER: _build_values(1, samples)}
    objects = {**totals, Kind.QUEUE: _build_values(GROUP, samples)}
    for end_ms in range(past.end_ms, past.end_ms - kept_ms, -window_ms):
        write_synthetic_window(1, level, end_ms - window_ms, end_ms, objects if end_ms == past.end_ms else totals)
    with connection.cursor() as cursor:
        cursor.execute(
            'INSERT INTO series_block (span_id, kind, "group", payload) '
            f"SELECT s.id, 'queue', o.slot / {GROUP}, b.payload FROM registry_brokerobject o "
            "CROSS JOIN series_span s CROSS JOIN series_block b "
            f"WHERE o.slot %% {GROUP} = 0 AND s.broker_id = 1 AND s.level = %s AND s.end_ms > o.first_seen_ms "
            "AND s.start_ms < COALESCE(o.gone_ms, %s) AND b.span_id = %s AND b.kind = 'queue' AND b.\"group\" = 0 "
            "ON CONFLICT DO NOTHING",
            [int(level), past.end_ms, Span.objects.get(level=level, end_ms=past.end_ms).pk],
        )


def _build_values(objects: int, samples: int) -> Objects:
    ones = np.ones((objects, samples))
    return np.arange(objects, dtype=np.uint32), {
        "ready": ones * (np.arange(samples) // 30),
        "unacked": ones,
        "consumers": ones,
    }
