"""Plain SQL for the checks that live updates repeat several times a second.

The ORM takes many times longer to build these queries than the database takes to run them.
"""

from typing import Any, NamedTuple

from django.db import connection
from django.db.models import Model

from brokers.alerts.models import Change
from brokers.jobs.models import LIVE, Job
from brokers.metrics.series.models import Snapshot
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.models import Broker, ObjectRevision
from dashboard.accounts.models import RightsEpoch
from dashboard.dashboards.models import Dashboard

_MODELS: tuple[type[Model], ...] = (
    *(Broker, BrokerEvent, Change, Dashboard, Job),
    *(ObjectRevision, PollState, RightsEpoch, Snapshot),
)
_TABLES = {model.__name__: model._meta.db_table for model in _MODELS}  # noqa: SLF001 # public, by name


class Versions(NamedTuple):
    event: int
    rights_epoch: int
    alert_change: int
    dashboard_count: int
    dashboard_changed_at: object


class PollProgress(NamedTuple):
    """Changes whenever a poll of any broker stores its snapshot or its early depths."""

    highest_snapshot_id: int = 0
    early_depths_ms: int = 0


def fetch_versions() -> Versions:
    [row] = _fetch_rows(
        """SELECT
        (SELECT COALESCE(MAX(id), 0) FROM {BrokerEvent}),
        (SELECT COALESCE(MAX(value), 0) FROM {RightsEpoch}),
        (SELECT COALESCE(MAX(id), 0) FROM {Change}),
        (SELECT COUNT(*) FROM {Dashboard}),
        (SELECT MAX(changed_at) FROM {Dashboard})"""
    )
    return Versions(*row)


def fetch_poll_progress() -> PollProgress:
    [row] = _fetch_rows(
        """SELECT
        (SELECT COALESCE(MAX(id), 0) FROM {Snapshot}),
        (SELECT COALESCE(MAX(early_depths_ms), 0) FROM {PollState})"""
    )
    return PollProgress(*row)


def fetch_snapshot_ids(after_id: int) -> dict[int, int]:
    """Return each broker's highest snapshot ID above `after_id`."""
    return dict(_fetch_rows("SELECT broker_id, id FROM {Snapshot} WHERE id > %s ORDER BY id", after_id))


def fetch_broker_versions() -> dict[int, tuple[Any, ...]]:
    """Return the values that change when a broker is edited or polled, by broker ID."""
    rows = _fetch_rows(
        """SELECT b.id, b.name, b.revision, b.paused, r.value,
        s.last_tick_ms, s.failures, s.definitions_ms, s.cadence_ms, s.early_depths_ms
        FROM {Broker} b
        LEFT JOIN {PollState} s ON s.broker_id = b.id
        LEFT JOIN {ObjectRevision} r ON r.broker_id = b.id"""
    )
    return {row[0]: row for row in rows}


def is_any_poll_running(now_ms: int) -> bool:
    """Return whether a reachable broker is being polled."""
    return bool(_fetch_rows("SELECT 1 FROM {PollState} WHERE failures = 0 AND claimed_until_ms > %s LIMIT 1", now_ms))


def fetch_job_progress() -> tuple[Any, ...]:
    """Return the unfinished jobs. A running job renews its lease whenever it saves its progress."""
    sql = "SELECT id, state, asked, claimed_until_ms FROM {Job} WHERE state IN ({values})"
    return tuple(sorted(_fetch_rows(sql, *map(str, LIVE))))


def _fetch_rows(template: str, *values: int | str) -> list[Any]:
    with connection.cursor() as cursor:
        cursor.execute(template.format(**_TABLES, values=", ".join(["%s"] * len(values))), values)
        return list(cursor.fetchall())
