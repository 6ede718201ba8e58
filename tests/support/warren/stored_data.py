"""Reads a running dashboard's collected data directly from its SQLite file."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from brokers.core.clock import now_ms
from brokers.polling.state import BrokerState, Condition, PollStatusInputs, determine_broker_state
from tests.support.waiting import scale_timeout, wait_until

_FACTS = """
    SELECT broker.name, broker.paused, max(broker.cadence_s * 1000, poll.cadence_ms) AS cadence_ms,
           coalesce(poll.last_tick_ms, 0) AS created_ms, poll.last_tick_ms, poll.last_ok_ms, poll.failures,
           poll.failing_since_ms, poll.claimed_until_ms, poll.error_sentence AS error_detail, poll.error_remedy
    FROM registry_broker AS broker JOIN collect_pollstate AS poll ON poll.broker_id = broker.id
    WHERE broker.name = ?
"""


def read_poll_facts(data_dir: Path, name: str) -> PollStatusInputs | None:
    """Return a broker's polling status, or None before its first poll was claimed."""
    with _open_database(data_dir) as database:
        row = database.execute(_FACTS, (name,)).fetchone()
    return PollStatusInputs(**{**dict(row), "paused": bool(row["paused"])}) if row else None


def read_broker_state(data_dir: Path, name: str) -> BrokerState | None:
    """Return the broker's state as pages show it, or None before its first poll was claimed."""
    found = read_poll_facts(data_dir, name)
    return determine_broker_state(found, now_ms()) if found else None


def list_snapshot_times(data_dir: Path, name: str) -> list[int]:
    """Return a broker's snapshot timestamps in Unix milliseconds, oldest first."""
    query = (
        "SELECT at_ms FROM series_snapshot JOIN registry_broker AS broker ON broker.id = broker_id "
        "WHERE broker.name = ? ORDER BY at_ms"
    )
    with _open_database(data_dir) as database:
        return [int(row["at_ms"]) for row in database.execute(query, (name,))]


def wait_for_condition(data_dir: Path, name: str, wanted: Condition, seconds: float, log: Callable[[], str]) -> None:
    """Wait until a broker is in the given condition."""

    def has_condition() -> bool:
        found = read_broker_state(data_dir, name)
        return found is not None and found.condition is wanted

    wait_until(has_condition, seconds, f"{name} is {wanted}", log)


@contextmanager
def _open_database(data_dir: Path) -> Iterator[Any]:
    with closing(
        sqlite3.connect(f"file:{data_dir / 'warren.sqlite3'}?mode=ro", uri=True, timeout=scale_timeout(20))
    ) as database:
        database.row_factory = sqlite3.Row
        yield database
