"""Tests for detecting low disk space from the file system, free database pages and database errors."""

import errno
import os
from collections.abc import Iterator
from dataclasses import replace
from types import SimpleNamespace

import psycopg
import pytest
from django.db import OperationalError, connection
from django.test import Client

from brokers.core.clock import now_ms
from brokers.core.disk_full import is_disk_full
from brokers.polling import disk as rooms
from brokers.polling import tasks
from brokers.polling.disk import LOG_BYTES, DiskSpace, get_disk_space, record_disk_full_error
from brokers.polling.models import PollState
from brokers.polling.state import Condition, PollStatusInputs, determine_broker_state, get_broker_state
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.cluster.queries.collector.page import describe_collector_status
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

NOW = 1_800_000_000_000
MIB = 2**20
# A database server's disk can't be inspected from here. Its disk-full errors are tested below.
ON_OUR_DISK = pytest.mark.skipif(
    "connection.vendor != 'sqlite'", reason="Free space is looked at where the database is a file of ours: SQLite."
)


@pytest.fixture(autouse=True)
def _looked_at_anew() -> Iterator[None]:
    rooms.clear_disk_space_cache()
    yield
    rooms.clear_disk_space_cache()


@pytest.fixture
def full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(f_bavail=5, f_frsize=MIB))


def test_low_disk_space_is_detected() -> None:
    assert not DiskSpace("/data", 64 * MIB, 0, 64 * MIB).is_low
    assert DiskSpace("/data", 64 * MIB - 1, 0, 64 * MIB).is_low
    assert DiskSpace("/data", 40 * MIB, 10 * MIB, 64 * MIB).is_low
    # The database fills its own free pages before it grows, but writes to its log first.
    assert not DiskSpace("/data", 40 * MIB, 30 * MIB, 64 * MIB).is_low
    assert DiskSpace("/data", LOG_BYTES - 1, 500 * MIB, 64 * MIB).is_low
    assert not DiskSpace().is_low


def test_low_disk_space_warning_includes_the_path_and_sizes() -> None:
    detail = DiskSpace("/data", 12 * MIB, 0, 64 * MIB).detail
    assert "/data is nearly full (12 MiB free; 64 MiB" in detail
    assert DiskSpace("/data", 80 * MIB, 0, 64 * MIB).detail == ""


@pytest.mark.django_db
def test_disk_check_normally_runs_no_queries(django_assert_num_queries: object) -> None:
    with django_assert_num_queries(0):  # type: ignore[operator]
        assert not get_disk_space().is_low


@pytest.mark.django_db
@pytest.mark.usefixtures("full_disk")
@ON_OUR_DISK
def test_nothing_is_polled_while_the_disk_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    PollState.objects.filter(broker=broker).update(next_due_ms=0)
    monkeypatch.setattr(tasks, "_enqueue_task", lambda *_: pytest.fail("a poll was sent"))
    assert tasks.dispatch() == 0
    assert PollState.objects.get(broker=broker).claim == ""


@pytest.mark.django_db
@pytest.mark.usefixtures("full_disk")
@ON_OUR_DISK
def test_pages_explain_full_disk_and_its_remedy(client: Client) -> None:
    broker = make_broker("shop")
    long_ago = now_ms() - 600_000
    PollState.objects.filter(broker=broker).update(last_tick_ms=long_ago, last_ok_ms=long_ago)
    client.force_login(make_user("ann", Role.VIEWER))
    fleet = read_html(client.get("/"))
    assert "Warren’s disk is full, so shop is not being polled" in fleet
    assert "5 MiB free" in fleet
    collector = read_html(client.get("/settings/brokers"))
    assert "Disk full" in collector
    assert "Free up disk space" in collector
    checks = {check["name"]: check for check in client.get("/readyz").json()["checks"]}
    assert not checks["storage"]["ok"]
    assert "/" not in checks["storage"]["sentence"]  # the endpoint is public
    assert checks["collector"]["sentence"] == "Collector: disk full."


def test_full_disk_is_shown_as_the_cause_of_stale_data() -> None:
    facts = PollStatusInputs(
        "shop", False, 5000, NOW, last_tick_ms=NOW - 3000, last_ok_ms=NOW - 3000, no_room="No room."
    )
    assert determine_broker_state(facts, NOW).condition is Condition.LIVE
    late = determine_broker_state(replace(facts, last_tick_ms=NOW - 13_000), NOW)
    assert (late.condition, late.reason, late.no_room) == (Condition.LATE, "No room.", True)
    assert "Free up disk space" in late.remedy
    assert not determine_broker_state(replace(facts, last_tick_ms=NOW - 13_000, no_room=""), NOW).no_room


@pytest.mark.django_db
def test_disk_full_error_from_the_database_is_recorded() -> None:
    broker = make_broker("shop")
    PollState.objects.filter(broker=broker).update(claim="mine", claimed_until_ms=NOW + 5000, last_ok_ms=NOW - 9000)
    record_disk_full_error(broker.id, "mine", _make_disk_full_error(), NOW)
    record_disk_full_error(broker.id, "mine", _make_disk_full_error(), NOW + 5000)  # the claim was already released
    state = get_broker_state(Broker.objects.select_related("poll_state").get(id=broker.id), NOW)
    assert state.condition is Condition.LATE
    assert state.no_room
    assert "could not be stored" in state.reason
    assert "Free up disk space" in state.remedy
    word, detail = describe_collector_status([state], NOW)
    assert (word.text, "will resume automatically" in detail) == ("Disk full", True)
    assert PollState.objects.get(broker=broker).last_tick_ms == NOW
    # A reported outage ends only when a poll is stored.
    PollState.objects.filter(broker=broker).update(claim="mine", failures=5)
    record_disk_full_error(broker.id, "mine", _make_disk_full_error(), NOW + 9000)
    assert PollState.objects.get(broker=broker).failures == 5


@pytest.mark.django_db
def test_other_errors_are_not_treated_as_full_disk() -> None:
    broker = make_broker()
    PollState.objects.filter(broker=broker).update(claim="mine")
    record_disk_full_error(broker.id, "mine", OperationalError("database is locked"), NOW)
    assert PollState.objects.get(broker=broker).claim == "mine"
    assert not is_disk_full(OperationalError("database is locked"))
    assert is_disk_full(_wrap_error(OSError(errno.ENOSPC, "No space left on device")))


def _make_disk_full_error() -> OperationalError:
    return _wrap_error(psycopg.errors.DiskFull("could not extend file"))


def _wrap_error(cause: Exception) -> OperationalError:
    error = OperationalError(str(cause))
    error.__cause__ = cause
    return error


def test_sqlite_full_error_is_recognized() -> None:
    import sqlite3  # noqa: PLC0415

    database = sqlite3.connect(":memory:")
    database.execute("PRAGMA max_page_count = 2")
    with pytest.raises(sqlite3.OperationalError, match="full") as raised:
        database.execute("CREATE TABLE one (content)").execute("CREATE TABLE two (content)")
    database.close()
    assert is_disk_full(_wrap_error(raised.value))
    assert connection.vendor in {"sqlite", "postgresql"}
