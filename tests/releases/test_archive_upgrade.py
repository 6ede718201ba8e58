"""One archive goes from a real release to today's code and back. The oracle is what a consumer receives."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.install.backup.commands import make_key
from tests.releases.catalog import ROOT
from tests.releases.installation import create_empty_installation
from tests.releases.scenarios.dead_letters import run_replay
from tests.releases.scenarios.program import TIMEOUT_S, Program, connect_program, create_vhost
from tests.releases.source import extract_source
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import start_dashboard

# The test starts Warren three times, and runs about 15 commands.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


@pytest.fixture
def old(release, any_broker, database_url, tmp_path) -> Iterator[Program]:
    try:
        source = extract_source(release)
    except UnavailableError as error:
        skip_unavailable(f"the source of {release}, which needs the Git history. {error}")
    create_empty_installation(release, source, tmp_path / "data", database_url)
    with create_vhost(any_broker) as vhost:
        environment = {"WARREN_DATABASE_URL": database_url, "WARREN_SECRET_KEYS": make_key()}
        server = start_dashboard(tmp_path / "data", environment=environment, root=source, wait=False)
        try:
            server.wait_for(seconds=3 * TIMEOUT_S)
            yield replace(connect_program(server, any_broker), vhost=vhost)
        finally:
            server.stop()


@pytest.mark.parametrize("release", ["75d8a28b"])
def test_rollback_to_1_2_keeps_newer_messages_and_allows_another_upgrade(old: Program, tmp_path: Path) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    backup = str(tmp_path / "before-the-upgrade")
    old.dead_letter(6)
    manage(old, "backup", backup)
    old.server.stop()
    with start(today):
        archive(today, 3)

    assert "Kept 3 archived messages" in manage(old, "restore", backup, "--replace")
    with start(old):
        run_replay(old, inbox=True)
        assert receive(old) == [0, 1, 2]
        archive(old, 3)
    with start(today):
        run_replay(today, inbox=True)
        assert receive(today) == [3, 4, 5]


@pytest.mark.parametrize("release", ["a53e2333"])
def test_every_message_is_delivered_once_across_upgrade_and_rollback(old: Program, tmp_path: Path) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    backup = str(tmp_path / "before-the-upgrade")
    old.dead_letter(12)
    archive(old, 3)
    manage(old, "backup", backup)
    manage(today, "prepare")
    call(today, "archive", old.vhost, 3)

    check_1_1_leaves_encrypted_messages_alone(old, backup)
    archive(old, 6)
    assert receive(old, "orders.dlq") == [0], "1.1 put back only its own row"
    replay = run_replay(old, inbox=True, canary=2)["body"]
    assert (replay["state"], receive(old)) == ("waiting", [6, 7])
    assert call(today, "convert") == [9, 9]
    old.server.stop()

    with pytest.raises(subprocess.CalledProcessError) as killed:
        call(today, "convert_until_killed")
    assert killed.value.returncode == -signal.SIGKILL
    assert call(today, "convert") == [2, 0]
    rotate_keys_with_1_1(old, today)
    with start(today):
        today.require("POST", f"/replays/{replay['id']}/resume")
        today.poll(f"/replays/{replay['id']}", lambda body: body["state"] == "done")
    assert receive(old) == [8, 9, 10, 11], "the user who started this replay in 1.1 never saw 3, 4 and 5"

    roll_back(old, today, backup)
    with start(old):
        run_replay(old, inbox=True)
        assert receive(old) == [3, 4, 5]
        # The backup's messages and the safety copy are in doubt, but whole.
        items = old.require("GET", f"/brokers/1/inbox?vhost={old.vhost}&queue=orders.dlq")["body"]["items"]
        put_back(old, [item["id"] for item in items])
        assert receive(old, "orders.dlq") == [0, 1, 2, 99]


def check_1_1_leaves_encrypted_messages_alone(old: Program, backup: str) -> None:
    """The archive has orders 0 to 2 in old rows, and 3 to 5 in encrypted rows."""
    put_back(old, [1, 4])
    assert run_replay(old, inbox=True)["body"]["state"] == "done"
    assert receive(old) == [1, 2]
    assert old.request("DELETE", "/brokers/1?name=shop")["status"] == 500, "a foreign key blocks the removal"
    with pytest.raises(AssertionError, match="Back up with that version"):
        manage(old, "backup", backup)


def rotate_keys_with_1_1(old: Program, today: Program) -> None:
    environment = old.server.environment
    new_key = make_key()
    both = f"{new_key} {environment['WARREN_SECRET_KEYS']}"
    environment["WARREN_SECRET_KEYS"] = both
    manage(old, "rotate_keys")
    environment["WARREN_SECRET_KEYS"] = new_key
    manage(old, "rotate_keys", "--discard-unreadable")
    with pytest.raises(AssertionError, match="No key decrypts the stored messages of shop"):
        manage(today, "prepare")
    environment["WARREN_SECRET_KEYS"] = both


def roll_back(old: Program, today: Program, backup: str) -> None:
    call(today, "store_copies", old.vhost)
    if old.server.environment["WARREN_DATABASE_URL"]:
        with pytest.raises(AssertionError, match="run_warren_decrypt_archive_first"):
            manage(old, "restore", backup, "--replace")
    else:
        # Nothing stops 1.1 on SQLite, so follow the manual's advice for a forgotten `decrypt_archive`.
        manage(old, "restore", backup, "--replace")
        [replaced] = old.server.data_dir.glob("warren.sqlite3.replaced-*")
        replaced.replace(old.server.data_dir / "warren.sqlite3")
    with pytest.raises(AssertionError, match="--expected-messages 1"):
        manage(today, "decrypt_archive")
    assert "Messages decrypted: 4." in manage(today, "decrypt_archive", "--expected-messages", "1")
    assert "Kept 4 archived messages" in manage(old, "restore", backup, "--replace")


def archive(program: Program, count: int) -> None:
    program.require("POST", f"/brokers/1/queues/{program.vhost}/orders.dlq/messages/take", {"count": count})


def put_back(program: Program, ids: list[int]) -> None:
    program.require("POST", "/brokers/1/inbox/put-back", {"vhost": program.vhost, "queue": "orders.dlq", "ids": ids})


def receive(program: Program, queue: str = "orders") -> list[int]:
    return [json.loads(message["body"])["order"] for message in program.consume(queue)]


def manage(program: Program, *arguments: str) -> str:
    return program.server.manage(*arguments, seconds=TIMEOUT_S)


def call(today: Program, step: str, *arguments: object) -> Any:
    command = [sys.executable, "-m", "tests.releases.call", f"archive_steps:{step}", json.dumps(arguments)]
    environment = today.server.environment | {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=environment, timeout=scale_timeout(2 * TIMEOUT_S)))


@contextmanager
def start(program: Program) -> Iterator[None]:
    server = start_dashboard(program.server.data_dir, environment=program.server.environment, root=program.server.root)
    try:
        yield
    finally:
        server.stop()
