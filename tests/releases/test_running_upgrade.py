"""The running baseline is upgraded in the middle of a replay. The oracle is what a consumer receives."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from tests.install import separate_processes
from tests.releases.catalog import BASELINE, ROOT
from tests.releases.installation import create_empty_installation
from tests.releases.scenarios.program import TIMEOUT_S, Program, connect_program, create_vhost
from tests.releases.source import extract_source
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import start_dashboard

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

COUNT = 600


@pytest.fixture
def old(request, any_broker, database_url, tmp_path) -> Iterator[Program]:
    release = getattr(request, "param", BASELINE)
    try:
        source = extract_source(release)
    except UnavailableError as error:
        skip_unavailable(f"the source of {release}, which needs the Git history. {error}")
    create_empty_installation(release, source, tmp_path / "data", database_url)
    with create_vhost(any_broker) as vhost:
        server = start_dashboard(tmp_path / "data", environment={"WARREN_DATABASE_URL": database_url}, root=source)
        try:
            yield replace(connect_program(server, any_broker), vhost=vhost)
        finally:
            server.stop()


def test_up_resumes_a_replay_of_a_collected_queue(old: Program) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    job_id = start_slow_replay(old)
    stopped = time.monotonic()
    old.server.stop()
    assert 0 < count_ready(old, "orders") < COUNT
    with start(today):
        print(f"Downtime: {time.monotonic() - stopped:.0f} s")  # noqa: T201 - for the stage's log
        assert_replay_finishes(today, job_id)
    has_copy = (old.server.data_dir / "warren.sqlite3.before-upgrade").exists()
    assert has_copy == (not old.server.environment["WARREN_DATABASE_URL"])


def test_prepare_waits_until_the_old_version_has_stopped(old: Program, tmp_path: Path) -> None:
    """This is the order of Compose and the Helm chart, which start the new version before the old one is gone."""
    today = replace(old, server=replace(old.server, root=ROOT))
    settings = old.server.environment
    assert "another version of Warren is still running" in separate_processes.manage(settings, "prepare", status=1)
    assert "still running" in separate_processes.manage(settings, "migrate", status=1)
    assert "keys are valid" in separate_processes.manage(settings, "prepare", "--skip-migration")
    assert "out of date" in separate_processes.manage(settings, "user", "list", status=1)

    log = tmp_path / "log"
    with separate_processes.start(settings, log, "prepare", "--wait", "600") as prepare:
        wait_until(lambda: "Waiting for the previous version" in log.read_text(), TIMEOUT_S, "prepare waits")
        job_id = start_slow_replay(old)
        assert "Migrating" not in log.read_text()
        old.server.stop()
        assert prepare.wait(scale_timeout(TIMEOUT_S)) == 0, log.read_text()
    with pytest.raises(AssertionError, match="This version of Warren can't use"):
        old.server.manage("prepare", seconds=TIMEOUT_S)
    with start(today):
        assert_replay_finishes(today, job_id)


def test_prepare_refuses_while_an_old_command_runs_a_job(old: Program) -> None:
    old.server.stop()
    settings = old.server.environment
    load = ("load", "shop", "--vhost", old.vhost, "--rate", "10", "--time", f"{scale_timeout(15):.0f}")
    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(old.server.manage, *load, seconds=TIMEOUT_S)
        wait_until(
            lambda: command.done() or "warren.load." in str(old.broker.api("GET", f"queues/{old.vhost}")),
            TIMEOUT_S,
            "the load test runs",
        )
        assert "is still running: job " in separate_processes.manage(settings, "prepare", status=1)
        command.result()
    assert "The database was migrated" in separate_processes.manage(settings, "prepare")


@pytest.mark.parametrize("old", ["ba4dd7e3"], indirect=True)
def test_prepare_refuses_while_1_0_polls(old: Program) -> None:
    old.dead_letter(1)
    output = separate_processes.manage(old.server.environment, "prepare", status=1)
    assert "is still running: the polling of broker 1" in output


def test_old_version_refuses_a_database_whose_conversion_has_begun(old: Program) -> None:
    old.server.stop()
    separate_processes.manage(old.server.environment, "migrate", "alerts", "0023")
    with pytest.raises(AssertionError, match="This version of Warren can't use"):
        old.server.manage("prepare", seconds=TIMEOUT_S)


def start_slow_replay(old: Program) -> int:
    old.dead_letter(COUNT)
    queue = {"vhost": old.vhost, "queue": "orders.dlq"}
    old.require("POST", "/automatic-scans/rules", {"broker_id": 1, **queue, "mode": "collect", "queues": [queue]})
    old.poll("/automatic-scans/queues", lambda body: [one["collected"] for one in body["items"]] == [COUNT])
    options = {"broker_id": 1, **queue, "inbox": True, "to_own_queue": True, "rate": 20}
    job_id = old.require("POST", "/replays", options)["body"]["id"]
    wait_until(lambda: count_ready(old, "orders") > 20, TIMEOUT_S, "the replay is under way")
    return job_id


def assert_replay_finishes(today: Program, job_id: int) -> None:
    today.poll(f"/replays/{job_id}", lambda body: body["state"] == "done")
    received = [json.loads(message["body"])["order"] for message in today.consume("orders")]
    assert sorted(received) == list(range(COUNT))

    with today.open_channel() as channel:
        channel.basic_publish("", "orders.dlq", b"later")
    today.poll("/automatic-scans/queues", lambda body: [one["collected"] for one in body["items"]] == [1])
    assert count_ready(today, "orders.dlq") == 0


def count_ready(program: Program, queue: str) -> int:
    with program.open_channel() as channel:
        return channel.queue_declare(queue, passive=True).method.message_count


@contextmanager
def start(program: Program) -> Iterator[None]:
    server = start_dashboard(program.server.data_dir, environment=program.server.environment, root=program.server.root)
    try:
        yield
    finally:
        server.stop()
