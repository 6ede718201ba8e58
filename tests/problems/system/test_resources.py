"""Backups, the data disk and API tokens: what is a problem, and what isn't."""

import secrets
import signal
from datetime import timedelta
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import requests
from django.core.management import CommandError, call_command

from brokers.core.clock import now, now_ms
from brokers.polling import disk
from brokers.polling.models import PollState
from brokers.tasks import track
from brokers.topology.definition_backups import run_nightly_backup, save_backup
from dashboard.accounts import tokens
from dashboard.accounts.models import ApiToken
from dashboard.problems.system.status import SystemStatus
from tests.problems.system.support import Installation, list_payloads, list_received, list_titles
from tests.support.builders import append_snapshot, make_broker, make_user
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.gate


@pytest.mark.parametrize(
    ("free_mb", "minutes", "expected"),
    [
        ([100_000, 99_990, 99_980, 99_970], 10, []),
        ([9000, 8999, 1000, 999], 10, []),
        ([9000, 8000, 7000, 6000, 6000], 10, ["Warning: Data disk is filling"]),
        ([9000, 8000, 7000, 6000], 1440, ["Warning: Data disk is filling"]),
        ([150, 200, 200, 9000, 9000], 1, ["Warning: Data disk is filling", "Resolved: Data disk is filling"]),
        ([9000, 30], 1, ["Critical: Data disk is full"]),
    ],
    ids=["steady", "one large file", "fast", "slow", "little left", "full"],
)
def test_disk(warren: Installation, monkeypatch: Any, free_mb: list[int], minutes: int, expected: list[str]) -> None:
    ops = warren.add_channel("ops")
    for free in free_mb:
        monkeypatch.setattr(disk, "_measure_disk_space", partial(disk.DiskSpace, "/data", free * 2**20, 0, 2**26))
        assert warren.run(1, minutes=minutes) == (free > 64)
    assert list_received(ops) == [f"{title} (Warren)" for title in expected]


@pytest.mark.parametrize(("work", "title"), [(track, "Warren’s disk is full"), (list, "Data disk is full")])
def test_full_disk_notifies_once(warren: Installation, monkeypatch: Any, work: Any, title: str) -> None:
    ops = warren.add_channel("ops", fallback=True)
    alerts_only = warren.add_channel("alerts only", fallback=True, problems=False)
    append_snapshot(make_broker(), {})
    warren.is_polling = False
    monkeypatch.setattr(disk, "_measure_disk_space", partial(disk.DiskSpace, "/data", 2**25, 0, 2**26))
    warren.run(4, work)
    [received] = list_received(ops)
    assert title in received
    assert list_received(alerts_only) == ["Critical: Data disk is full (Warren)"]


def test_only_a_long_lived_token_in_use_is_a_problem(warren: Installation) -> None:
    ops = warren.add_channel("ops")
    user = make_user("ci")
    for name, age, left in [
        ("scrape", 89, 1),
        ("unused", 89, 1),
        ("short", 6, 1),
        ("new", 1, 89),
        ("warren mcp", 30, 1),
    ]:
        secret, token = tokens.create_token(user, name, now() + timedelta(days=left))
        ApiToken.objects.filter(pk=token.pk).update(created_at=now() - timedelta(days=age))
        if name != "unused":
            tokens.authenticate_token(secret)
    warren.run(1)
    warren.run(2, minutes=1440)
    assert list_titles() == ["API token scrape (owner: ci) has expired"]
    assert list_received(ops) == ["Warning: API token scrape (owner: ci) is about to expire (Warren)"]
    ApiToken.objects.filter(name="scrape").delete()
    warren.run(2)
    assert not list_titles()


def test_nightly_backup_is_a_problem_after_a_retry(warren: Installation) -> None:
    with misbehaving_server(respond_with({}, 500)) as server:
        broker = make_broker("shop", management_url=server.url)
        warren.run(1, partial(run_nightly_backup, broker.pk))
        assert not list_titles()
        assert warren.run(1, partial(run_nightly_backup, broker.pk), minutes=30)
    assert list_titles() == ["Nightly definitions backup failed"]
    save_backup(broker, {})
    warren.run(2)
    assert not list_titles()


def test_unreachable_broker_is_no_backup_problem(warren: Installation) -> None:
    with misbehaving_server(respond_with({}, 503)) as server:
        broker = make_broker(management_url=server.url)
        PollState.objects.update(failures=9)
        assert warren.run(2, partial(run_nightly_backup, broker.pk), minutes=30)
    assert not list_titles()
    assert "503" in SystemStatus(now_ms()).backups[1].error


@pytest.mark.parametrize("tags", ["monitoring", "monitoring,policymaker"])
def test_missing_permission_is_a_problem_only_if_backups_worked(warren: Installation, broker: Any, tags: str) -> None:
    name = f"backup-{secrets.token_hex(4)}"
    url = f"{broker.management}/api/users/{name}"
    auth = broker.username, broker.password
    requests.put(
        url, json={"password": "secret", "tags": tags}, auth=auth, timeout=scale_timeout(30)
    ).raise_for_status()
    warren.stack.callback(requests.delete, url, auth=auth, timeout=scale_timeout(30))
    row = make_broker(management_url=broker.management, username=name)
    warren.run(2, partial(run_nightly_backup, row.pk), minutes=30)
    assert not list_titles()
    assert "administrator" in SystemStatus(now_ms()).backups[1].error
    save_backup(row, {})
    warren.run(2, partial(run_nightly_backup, row.pk), minutes=1440)
    assert list_titles() == ["Nightly definitions backup failed"]


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_failed_backup_command_is_a_problem_until_it_succeeds(warren: Installation, tmp_path: Path) -> None:
    ops = warren.add_channel("ops")
    warren.stack.callback(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM))
    with pytest.raises(CommandError):
        call_command("backup", tmp_path / "missing" / "backup")
    warren.run(2, minutes=3)
    [payload] = list_payloads(ops)
    assert f"The folder {tmp_path / 'missing'} doesn't exist." in payload["text"]
    call_command("backup", tmp_path / "backup", stderr=StringIO())
    warren.run(2)
    assert not list_titles()
