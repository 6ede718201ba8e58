"""Production deployments: behind a proxy, with each process under a service manager."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import requests

from dashboard import command_line
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port

pytestmark = [pytest.mark.slow, pytest.mark.timeout(420)]
ROOT = Path(__file__).resolve().parents[2]
ASK = """
import django
django.setup()
from django.core.management import call_command
from django.conf import settings
from django.http.request import validate_host
call_command("check", deploy=True, fail_level="WARNING")
for host in ("warren.example.org", "127.0.0.1", "elsewhere.example.org"):
    print(host, validate_host(host, settings.ALLOWED_HOSTS))
"""


def environment(data_dir: Path, **more: str) -> dict[str, str]:
    clean = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    return {**clean, "DJANGO_SETTINGS_MODULE": "dashboard.settings", "WARREN_DATA_DIR": str(data_dir), **more}


def test_deployment_checks_pass(tmp_path: Path) -> None:
    given = {
        "WARREN_HTTPS": "1",
        "WARREN_PROXIES": "1",
        "WARREN_ALLOWED_HOSTS": "warren.example.org,192.0.2.7",
        "WARREN_TRUSTED_ORIGINS": "https://warren.example.org",
    }
    done = subprocess.run(
        [sys.executable, "-c", ASK],
        cwd=ROOT,
        env=environment(tmp_path, **given),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-3:] == [
        "warren.example.org True",
        "127.0.0.1 True",
        "elsewhere.example.org False",
    ]


def test_web_process_waits_for_migrations(tmp_path: Path) -> None:
    port = free_port()
    # A relative path is resolved against the working directory.
    given = environment(tmp_path, WARREN_PORT=str(port), WARREN_STATIC_DIR="pages")
    manage = str(ROOT / "manage.py")
    log = tmp_path / "web.log"
    with log.open("w") as output:
        web = subprocess.Popen(
            [sys.executable, manage, "run", "web"], cwd=tmp_path, env=given, stdout=output, stderr=output
        )
    try:
        _wait(lambda: "Run `manage.py prepare`" in log.read_text(), web, log)
        subprocess.run([sys.executable, manage, "prepare"], cwd=tmp_path, env=given, check=True, capture_output=True)
        _wait(lambda: _is_responding(f"http://127.0.0.1:{port}/readyz"), web, log)
        assert requests.get(f"http://127.0.0.1:{port}/", timeout=scale_timeout(30)).ok
    finally:
        # The command has exec'd the web process, so the signal reaches it.
        web.send_signal(signal.SIGTERM)
        web.wait(scale_timeout(30))
    assert web.returncode in {0, -signal.SIGTERM}


def test_waiting_process_survives_a_database_disconnect(tmp_path: Path, postgres: Postgres) -> None:
    given = environment(tmp_path, WARREN_DATABASE_URL=postgres.create_database())
    log = tmp_path / "beat.log"
    with log.open("w") as output:
        beat = subprocess.Popen(
            [sys.executable, "manage.py", "run", "beat"], cwd=ROOT, env=given, stdout=output, stderr=output
        )
    try:
        _wait(lambda: "Run `manage.py prepare`" in log.read_text(), beat, log)
        assert postgres.cut_connections() == 1
        subprocess.run([sys.executable, "manage.py", "prepare"], cwd=ROOT, env=given, check=True, capture_output=True)
        _wait(lambda: b"celery" in Path(f"/proc/{beat.pid}/cmdline").read_bytes(), beat, log)
    finally:
        beat.kill()
        beat.wait(scale_timeout(30))


@pytest.mark.parametrize("arguments", [["up"], ["run", "worker"]])
def test_missing_redis_package_is_reported(tmp_path: Path, arguments: list[str]) -> None:
    # Simulate an installation without the `machines` extra.
    hidden = "import sys; sys.modules['redis'] = None; from dashboard.command_line import main; main()"
    given = environment(tmp_path, WARREN_PORT=str(free_port()), WARREN_REDIS_URL="redis://127.0.0.1:1/0")
    done = subprocess.run(
        [sys.executable, "-c", hidden, *arguments], cwd=ROOT, env=given, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert "the Python package redis is not installed" in done.stderr
    assert "Traceback" not in done.stderr


def test_image_health_check_bypasses_http_proxies() -> None:
    class Healthy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.path == "/healthz" else 404)
            self.end_headers()

    found = re.search(r"HEALTHCHECK.*?CMD (\[.+?\])\n", (ROOT / "docker" / "Dockerfile").read_text(), re.DOTALL)
    assert found
    command = [sys.executable, *json.loads(found[1])[1:]]
    with HTTPServer(("127.0.0.1", 0), Healthy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        given = {**os.environ, "WARREN_PORT": str(server.server_port), "http_proxy": "http://127.0.0.1:1"}
        assert subprocess.run(command, env=given, check=False).returncode == 0
        server.shutdown()
    assert subprocess.run(command, env=given, check=False, capture_output=True).returncode == 1


def test_ctrl_c_ends_a_command_without_a_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(_runner: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(command_line.CommandRunner, "execute", interrupted)
    monkeypatch.setattr(sys, "argv", ["manage.py", "up"])
    with pytest.raises(SystemExit) as ended:
        command_line.main()
    assert ended.value.code == 130


def _is_responding(url: str) -> bool:
    try:
        return requests.get(url, timeout=scale_timeout(5)).ok
    except requests.RequestException:
        return False


def _wait(happened: Callable[[], bool], process: subprocess.Popen[bytes], log: Path) -> None:
    end = time.monotonic() + scale_timeout(180)
    while not happened():
        assert process.poll() is None, log.read_text()
        assert time.monotonic() < end, log.read_text()
        time.sleep(0.2)
