"""A release's own processes keep working while today's code migrates their database, and writes to it."""

from __future__ import annotations

import html
import re
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import requests

from tests.alerts.receivers import http_receiver
from tests.releases.catalog import BASELINE, ROOT
from tests.releases.differences import find_differences
from tests.releases.installation import create_empty_installation
from tests.releases.scenarios.alerts import (
    create_channel,
    create_rule,
    list_webhooks,
    raise_threshold,
    wait_for_webhook,
)
from tests.releases.scenarios.dead_letters import run_replay
from tests.releases.scenarios.program import ENVIRONMENT, TIMEOUT_S, Program, connect_program, create_vhost
from tests.releases.scenarios.results import read_recording
from tests.releases.scenarios.runner import create_vhosts, run_scenarios
from tests.releases.source import extract_source
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import sign_in, start_dashboard

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# The scenarios that use the running processes.
SCENARIOS = ("queues", "replay", "archive", "webhooks", "permission-edit")
API_PATHS = ("/readyz", "/metrics", "/api/v1/alerts", "/api/v1/problems", "/api/v1/replays", "/api/v1/audit")
MIGRATION_TIMEOUT_S = 300


@pytest.fixture
def source(release: str) -> Path:
    try:
        return extract_source(release)
    except UnavailableError as error:
        skip_unavailable(f"the source of {release}, which needs the Git history. {error}")


@pytest.fixture
def vhosts(any_broker) -> Iterator[dict[str, str]]:
    with create_vhosts(any_broker, SCENARIOS) as created:
        yield created


@pytest.fixture
def old(release, source, vhosts, any_broker, database_url, tmp_path) -> Iterator[Program]:
    create_empty_installation(release, source, tmp_path / "data", database_url)
    with create_vhost(any_broker) as vhost:
        environment = ENVIRONMENT | {"WARREN_DATABASE_URL": database_url}
        server = start_dashboard(tmp_path / "data", environment=environment, root=source)
        try:
            yield replace(connect_program(server, any_broker), vhost=vhost)
        finally:
            server.stop()
            print(server.log)  # noqa: T201 - pytest shows it after a failure


@pytest.mark.parametrize("release", [BASELINE])
def test_release_keeps_working_on_the_migrated_database(release, database_url, old, vhosts) -> None:
    today = replace(old, server=replace(old.server, root=ROOT))
    old.dead_letter(3)
    browser = sign_in(old.server)
    paths = [*API_PATHS, *list_sidebar_links(old, browser)]
    processes = old.server.child_pids()

    with ThreadPoolExecutor(1) as pool:
        prepare = pool.submit(today.server.manage, "prepare", seconds=MIGRATION_TIMEOUT_S)
        while wait([prepare], timeout=1).not_done:
            assert_pages_open(old, browser, paths)
        prepare.result()
    today.server.manage("migrate", "--check")
    # SQLite has one writer, so a background task can time out while a migration holds the lock.
    log_start = 0 if database_url else len(old.server.log)

    with suspend_jobs_process(old), run_jobs_process(today):
        write_safety_copy(today)
    paths += use_newer_rows(old)

    with http_receiver() as receiver:
        create_channel(old, receiver)
        rule = create_rule(old)
        old.publish(3)
        results = {name: run.result() for name, run in run_scenarios(old, vhosts).items()}
        assert not list(find_differences(results, read_recording(), frozenset()))
        wait_for_webhook(old, receiver, "firing")
        assert_pages_open(old, browser, paths)
        assert old.server.child_pids() == processes
        assert "Traceback" not in old.server.log[log_start:]

        # Today's processes take over the alert that the release sent after the migration.
        old.server.stop()
        server = start_dashboard(old.server.data_dir, environment=old.server.environment)
        try:
            server.wait_for("/readyz")
            today.publish(1)
            today.wait_for_backlog("orders", 4)
            raise_threshold(today, rule["body"]["id"])
            wait_for_webhook(old, receiver, "resolved")
            assert count_safety_copies(today) == 1
        finally:
            server.stop()
        assert [request.json["status"] for request in list_webhooks(old, receiver)] == ["firing", "resolved"]


def list_sidebar_links(program: Program, browser: requests.Session) -> list[str]:
    page = browser.get(f"{program.server.url}/brokers/1", timeout=scale_timeout(TIMEOUT_S)).text
    sidebar = page.partition('<nav class="side')[2].partition("</nav>")[0]
    links = sorted({html.unescape(link) for link in re.findall(r'<a\s[^>]*href="(/[^"]*)"', sidebar)})
    assert len(links) >= 8, sidebar
    # A source tree has no built manual.
    return [link for link in links if not link.startswith("/manual/")]


def assert_pages_open(program: Program, browser: requests.Session, paths: list[str]) -> None:
    responses = {path: browser.get(program.server.url + path, timeout=scale_timeout(TIMEOUT_S)) for path in paths}
    failed = [f"{response.status_code} {path}" for path, response in responses.items() if not response.ok]
    assert not failed, "\n".join(failed)
    # An expired session would show the sign-in page instead.
    assert not any("next=" in response.url for response in responses.values())


@contextmanager
def suspend_jobs_process(old: Program) -> Iterator[None]:
    """Keep the release from claiming a job that today's code should run."""
    process = old.server.children()["jobs"]
    with ExitStack() as stack:
        if not old.server.environment["WARREN_DATABASE_URL"]:
            # The process must not hold the write lock while it is suspended.
            database = sqlite3.connect(old.server.data_dir / "warren.sqlite3", timeout=scale_timeout(TIMEOUT_S))
            stack.enter_context(closing(database)).execute("BEGIN IMMEDIATE")
        process.suspend()
    try:
        yield
    finally:
        process.resume()


@contextmanager
def run_jobs_process(today: Program) -> Iterator[None]:
    command = [sys.executable, "manage.py", "run", "jobs"]
    with subprocess.Popen(command, cwd=ROOT, env=today.server.environment) as process:
        try:
            yield
        finally:
            process.terminate()


def write_safety_copy(today: Program) -> None:
    """Replay one message to an exchange that no longer routes to the queue in which the message failed."""
    with today.open_channel() as channel:
        channel.queue_declare("audit", durable=True)
        channel.queue_bind("audit", "orders", "created")
        channel.queue_unbind("orders", "orders", "created")
        assert run_replay(today, first=1)["body"]["state"] == "done"
        channel.queue_bind("orders", "orders", "created")
        channel.queue_delete("audit")
    assert count_safety_copies(today) == 1


def count_safety_copies(today: Program) -> int:
    return len(today.server.manage("messages", "copies", "shop", today.vhost, "orders.dlq").splitlines())


def use_newer_rows(old: Program) -> list[str]:
    """Read today's replay, and replay the rest of its queue. Return the pages that show both."""
    [replay] = old.require("GET", "/replays")["body"]["items"]
    ledger = old.require("GET", f"/replays/{replay['id']}/letters")["body"]["items"]
    assert [(entry["message_id"], entry["outcome"]) for entry in ledger] == [("order-0", "sent")]
    archive = f"/brokers/1/inbox?vhost={old.vhost}&queue=orders.dlq"
    assert old.require("GET", archive)["body"]["items"] == [], "A safety copy is not an open failure."
    assert run_replay(old)["body"]["state"] == "done"
    assert [message["message_id"] for message in old.consume("orders")] == ["order-1", "order-2"]
    return [
        "/brokers/1/archive",
        f"/replays/{replay['id']}",
        f"/brokers/1/dead-letters/queue?vhost={old.vhost}&name=orders.dlq",
    ]
