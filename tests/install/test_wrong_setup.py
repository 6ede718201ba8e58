"""Real processes with a wrong key, a misspelled setting, or a Redis that is wrong, frozen or killed."""

import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import requests
from cryptography.fernet import Fernet
from django.test import Client
from django.urls import reverse

from brokers.polling.models import PollState
from dashboard.accounts.rights import Role
from dashboard.common.process_checks import probe_results, redis_status
from dashboard.core.config.redis_config import load_redis_config
from tests.install.separate_processes import manage, run_python, start
from tests.support.builders import make_broker, make_user
from tests.support.servers.services import plain_redis
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
WORKERS = ("worker", "jobs", "beat")


@pytest.fixture
def given(tmp_path: Path) -> Iterator[dict[str, str]]:
    with misbehaving_server(respond_with({}, 503)) as broker:
        yield {
            "WARREN_DATA_DIR": str(tmp_path),
            "WARREN_PORT": str(free_port()),
            "WARREN_SECRET_KEYS": Fernet.generate_key().decode(),
            "WARREN_BROKERS": broker.url.replace("://", "://user:password@"),
            # Skips collecting static files.
            "WARREN_DEBUG": "1",
        }


def test_every_start_logs_misspellings_and_refuses_a_wrong_key(given: dict[str, str]) -> None:
    manage(given, "prepare")
    wrong = given | {"WARREN_SECRET_KEYS": Fernet.generate_key().decode(), "WARREN_REQUIRE_2FA": "viewer"}
    for command in ("prepare", "up", "run web", "run worker", "run jobs", "run beat", "doctor"):
        output = manage(wrong, *command.split(), status=1)
        assert output.count("Did you mean WARREN_REQUIRE_SECOND_FACTOR?") == 1
        assert "WARREN_SECRET_KEYS" in output
    assert "ok     Clock" in output
    # A process that is already running, or that wasn't started by `run`, stops too.
    _status, output = run_python(wrong, "-m", "celery", "--app", "dashboard", "worker", "--pool", "threads")
    assert "WARREN_SECRET_KEYS" in output.partition("Stopping: ")[2]
    assert "from WARREN_BROKERS" not in manage(given, "prepare")


def test_prepare_names_each_redis_mistake(given: dict[str, str]) -> None:
    with (
        plain_redis(free_port(), "requirepass hunter2") as master,
        plain_redis(free_port(), f"replicaof 127.0.0.1 {master.port}") as replica,
    ):
        host = f"127.0.0.1:{master.port}"
        for url, fix in {
            f"redis://:hunter2@127.0.0.1:{free_port()}": "Check that Redis is running",
            f"redis://:hunter3@{host}": "username and password",
            f"redis://{host}": "username and password",
            f"rediss://:hunter2@{host}": "redis:// if it doesn't",
            f"http://:hunter2@{host}": "not a valid URL",
            f"redis://:hunter2@{host}/99": "database number",
            f"redis://:hunter2@{host}/0?tls=true": "invalid host or parameter",
            f"redis://127.0.0.1:{replica.port}": "to the master",
        }.items():
            output = manage(given | {"WARREN_REDIS_URL": url}, "prepare", "--wait", "0.1", status=1)
            assert fix in output
            assert "hunter" not in output
    assert "Migrations are missing" in manage(given, "doctor", status=1)
    output = manage(given | {"WARREN_REDIS_URL": f"redis://{host}"}, "prepare")
    assert "Check that Redis is running" in output
    assert "The database was created." in output


def test_probes_follow_redis(given: dict[str, str], tmp_path: Path) -> None:
    port, log = free_port(), tmp_path / "log"
    given["WARREN_REDIS_URL"] = f"redis://127.0.0.1:{port}/0"

    def wait_for(expected: str, *names: str) -> None:
        def matches() -> bool:
            problems = [probe_results.read_problem(tmp_path, name, "ready") for name in names]
            return all(expected in problem if expected else not problem for problem in problems)

        wait_until(matches, 180, expected or "ready", log.read_text)
        for name in names:
            assert run_python(given, "-m", "dashboard.install.probe", "ready", name)[0] == bool(expected)
            assert run_python(given, "-m", "dashboard.install.probe", "live", name) == (0, "")

    with start(given, log, "prepare", "--wait", "120") as prepare:
        wait_until(lambda: "Waiting: Can't use Redis" in log.read_text(), 120, "prepare waits", log.read_text)
        with plain_redis(port):
            assert prepare.wait(scale_timeout(240)) == 0
    with ExitStack() as stack:
        processes = {name: stack.enter_context(start(given, log, "run", name)) for name in ("web", *WORKERS)}
        for _ in ("down at the start", "killed"):
            wait_for(f"Can't use Redis at 127.0.0.1:{port}/0", *WORKERS)
            with plain_redis(port):
                wait_for("", *WORKERS)
        readiness = requests.get(f"http://127.0.0.1:{given['WARREN_PORT']}/readyz", timeout=scale_timeout(60))
        assert readiness.status_code == 200
        assert all(process.poll() is None for process in processes.values())

        processes["worker"].kill()
        processes["worker"].wait()
        assert "No worker process is running" in probe_results.read_problem(tmp_path, "worker", "live")
        elsewhere = given | {"WARREN_REDIS_URL": f"redis://127.0.0.1:{port}/1"}
        with plain_redis(port), start(elsewhere, log, "run", "worker"):
            wait_for(f"No beat process is using Redis at 127.0.0.1:{port}/1", "worker")
            wait_for("", "beat")
            assert "wrong  worker: Not responding" in manage(given, "doctor", status=1)


def test_probe_does_not_import_django() -> None:
    code = "import sys, dashboard.install.probe; print({'django', 'celery'} & {*sys.modules})"
    assert run_python({}, "-c", code) == (0, "set()\n")


@pytest.mark.django_db
def test_pages_name_redis(settings: Any, monkeypatch: pytest.MonkeyPatch, client: Client) -> None:
    def read_page() -> str:
        return read_html(client.get(reverse("pages:brokers", fragment="status")))

    broker = make_broker("shop")
    PollState.objects.update(last_tick_ms=1000, last_ok_ms=1000)
    client.force_login(make_user(None, Role.VIEWER))
    redis_status._get_cache.cache_clear()
    with plain_redis(free_port(), "requirepass hunter2") as server:
        host = f"127.0.0.1:{server.port}"
        monkeypatch.setenv("WARREN_REDIS_URL", f"redis://:hunter2@{host}/0")
        settings.WARREN_REDIS = load_redis_config()
        wait_until(lambda: f"No worker or beat process is using Redis at {host}" in read_page(), 60, "the cause")
        server.process.send_signal(signal.SIGSTOP)
        responded_during_check = False
        while True:
            readiness = client.get("/readyz")
            responded_during_check |= redis_status._get_cache()._pending is not None
            assert readiness.status_code == 200
            if b"Redis is unavailable" in readiness.content:
                break
            time.sleep(0.5)
    assert responded_during_check
    page = read_page()
    assert "<b>Redis unavailable" in page
    assert f"use Redis at {host}/0" in page
    assert "Start it with" not in page
    assert "hunter2" not in page
    client.force_login(make_user(None, (Role.VIEWER, broker, "shop")))
    assert host not in read_page() + read_html(readiness)
