"""An archive goes from a real release to today's code, and back. The oracle is what a consumer receives."""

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
from tests.releases.catalog import BASELINE, ROOT
from tests.releases.installation import create_empty_installation
from tests.releases.scenarios.dead_letters import run_replay
from tests.releases.scenarios.program import TIMEOUT_S, Program, connect_program, create_vhost
from tests.releases.source import extract_source
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import start_dashboard
from tests.support.warren.processes import list_process_tree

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


@pytest.mark.parametrize("release", [BASELINE])
def test_rollback_as_in_the_guide_loses_no_message(old: Program, tmp_path: Path, postgres_or_none) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    backup = str(tmp_path / "before-the-upgrade")
    old.dead_letter(6)
    archive(old, 2)
    manage(old, "backup", backup)
    old.server.stop()
    with start(today):
        put_back(today, archive(today, 2))

    if postgres_or_none:
        old.server.environment["WARREN_DATABASE_URL"] = postgres_or_none.create_database()
    for file in old.server.data_dir.glob("warren.sqlite3*"):
        file.rename(tmp_path / file.name)
    manage(old, "restore", backup)
    with start(old):
        items = old.require("GET", f"/brokers/1/inbox?vhost={old.vhost}&queue=orders.dlq")["body"]["items"]
        put_back(old, [item["id"] for item in items])
    assert sorted(receive(old, "orders.dlq")) == list(range(6))


@pytest.fixture
def postgres_or_none(database_url, request):
    return request.getfixturevalue("postgres") if database_url else None


@pytest.mark.parametrize("release", ["a53e2333"])
def test_replay_of_1_1_continues_after_a_killed_conversion(old: Program) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    old.dead_letter(8)
    archive(old, 6)
    replay = run_replay(old, inbox=True, canary=2)["body"]
    assert (replay["state"], receive(old)) == ("waiting", [0, 1])
    old.server.stop()

    with pytest.raises(subprocess.CalledProcessError) as killed:
        call(today, "migrate_until_killed")
    assert killed.value.returncode == -signal.SIGKILL
    with start(today):
        today.require("POST", f"/replays/{replay['id']}/resume")
        today.poll(f"/replays/{replay['id']}", lambda body: body["state"] == "done")
        assert receive(today) == [2, 3, 4, 5]
        assert receive(today, "orders.dlq") == [6, 7]


@pytest.mark.parametrize("release", ["75d8a28b", BASELINE])
def test_peek_archive_and_undo_copies_stay_searchable_after_a_killed_conversion(old: Program) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    queue = f"/brokers/1/queues/{old.vhost}/orders.dlq"
    old.dead_letter(600)
    old.require("POST", f"{queue}/scan", {})
    old.poll(f"{queue}/scan", lambda body: body["state"] == "ready")
    archive(old, 3)
    replay = run_replay(old, first=2)["body"]
    assert receive(old) == [3, 4]
    paths = [f"{queue}/scan/messages?page=2&page_size=200", f"{queue}/scan/messages?archived=true"]
    before = [old.poll(path, lambda body: body["items"])["body"]["items"] for path in paths]
    undo = old.require("GET", f"/replays/{replay['id']}/undo")["body"]
    old.server.stop()

    with pytest.raises(subprocess.CalledProcessError) as killed:
        call(today, "migrate_store_until_killed")
    assert killed.value.returncode == -signal.SIGKILL
    with start(today):
        after = [today.poll(path, lambda body: body["items"])["body"]["items"] for path in paths]
        assert list(map(omit_group_keys, after)) == list(map(omit_group_keys, before))
        assert undo.items() <= today.require("GET", f"/replays/{replay['id']}/undo")["body"].items()
        found = [today.poll(f"/messages/search?q=order:{number}", lambda body: body["total"]) for number in (0, 4, 599)]
        assert [[(one["state"], one["copies"]) for one in page["body"]["items"]] for page in found] == [
            [("archived", [])],
            [("replayed", ["undo"])],
            [("queued", [])],
        ]
        today.require("POST", f"{queue}/scan", {})
        today.poll(f"{queue}/scan", lambda body: body["state"] == "ready")
        assert today.require("GET", "/messages/search?q=order")["body"]["total"] == 600


@pytest.mark.parametrize("release", [BASELINE])
def test_peek_that_was_killed_while_grouping_continues(old: Program) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    path = f"/brokers/1/queues/{old.vhost}/orders.dlq/scan"
    old.dead_letter(300)
    old.require("POST", path, {})
    old.poll(path, lambda body: body["state"] == "ready")
    with old.broker.connect(old.vhost) as connection:
        channel = connection.channel()
        for number in range(300, 30_000):
            channel.basic_publish("", "orders.dlq", json.dumps({"order": number}).encode())
    old.wait_for_backlog("orders.dlq", 30_000)
    old.require("POST", path, {})
    old.poll(path, lambda body: body["detail"].startswith("Grouping"))
    for process in list_process_tree(old.server.process.pid):
        process.kill()
    old.server.stop()

    with start(today):
        scan = today.poll(path, lambda body: body["state"] != "running")["body"]
        assert (scan["state"], scan["scan"]["messages"]) == ("ready", 30_000)
        for query, total in {"order": 30_000, "order:299": 1, "order:29999": 1}.items():
            today.poll(f"/messages/search?q={query}", lambda body, total=total: body["total"] == total)


def omit_group_keys(messages: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """A new grouping version can change them."""
    return [message | {"group": None} for message in messages]


def archive(program: Program, count: int) -> list[int]:
    path = f"/brokers/1/queues/{program.vhost}/orders.dlq/messages/take"
    return program.require("POST", path, {"count": count})["body"]["ids"]


def put_back(program: Program, ids: list[int]) -> None:
    program.require("POST", "/brokers/1/inbox/put-back", {"vhost": program.vhost, "queue": "orders.dlq", "ids": ids})


def receive(program: Program, queue: str = "orders") -> list[int]:
    return [json.loads(message["body"])["order"] for message in program.consume(queue)]


def manage(program: Program, *arguments: str) -> str:
    return program.server.manage(*arguments, seconds=TIMEOUT_S)


def call(today: Program, step: str, *arguments: object) -> Any:
    command = [sys.executable, "-m", "tests.releases.call", f"conversion_steps:{step}", json.dumps(arguments)]
    environment = today.server.environment | {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=environment, timeout=scale_timeout(2 * TIMEOUT_S)))


@contextmanager
def start(program: Program) -> Iterator[None]:
    server = start_dashboard(program.server.data_dir, environment=program.server.environment, root=program.server.root)
    try:
        yield
    finally:
        server.stop()
