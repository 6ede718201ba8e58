"""`warren doctor` on a running installation, and on broken ones."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from brokers.registry.models import Broker
from dashboard.core.config.settings_catalog import VARIABLES
from dashboard.install.checks import key_check, local_checks, process_health
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer

ROOT = Path(__file__).resolve().parents[2]


def doctor(server: DashboardServer, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "manage.py", "doctor"],
        cwd=ROOT,
        env={**server.environment, **environment},
        capture_output=True,
        text=True,
        timeout=scale_timeout(120),
        check=False,
    )


@pytest.mark.timeout(420)
def test_doctor_detects_stopped_processes(
    dashboard_server: DashboardServer,
) -> None:
    # The web process answers first; the others may still be starting.
    said = wait_until(
        lambda: ended.stdout if (ended := doctor(dashboard_server)).returncode == 0 else "", 90, "nothing is wrong"
    )
    assert "All checks passed." in said
    for kind in ("web", "worker", "jobs", "beat"):
        assert f"ok     {kind}: {'Responding at' if kind == 'web' else 'Running.'}" in said
    worker = dashboard_server.child_pids()["worker"]
    os.kill(worker, signal.SIGSTOP)
    try:
        ended = doctor(dashboard_server, WARREN_PROXY="1")
    finally:
        os.kill(worker, signal.SIGCONT)
    assert ended.returncode == 1
    assert "wrong  worker: Not responding" in ended.stdout
    assert "WARREN_PROXY is not a Warren setting and has no effect.\n       → Did you mean WARREN_PROXIES?" in (
        ended.stdout
    )
    # With `up`, beat is a thread of the worker.
    assert "wrong  beat: Not responding" in ended.stdout
    assert "3 checks failed." in ended.stdout


def test_doctor_does_not_create_a_missing_database(tmp_path: Path) -> None:
    folder = tmp_path / "mistyped"
    environment = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    ended = subprocess.run(
        [sys.executable, "manage.py", "doctor"],
        cwd=ROOT,
        env={**environment, "WARREN_DATA_DIR": str(folder)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 1
    assert f"There is no Warren database in {folder}" in ended.stderr
    assert not folder.exists()


def test_settings_catalog_matches_the_variables_in_code() -> None:
    read = re.compile(r"""(?:environ\[|environ(?:ment)?\.get\(|env\.get_(?:text|bool|int)\()["'](WARREN_[A-Z_]+)""")
    sources = [path for folder in ("dashboard", "brokers") for path in (ROOT / folder).rglob("*.py")]
    found = {name for path in sources for name in read.findall(path.read_text())}
    found |= set(re.findall(r'"(WARREN_\w+[A-Z])"', (ROOT / "dashboard/core/config/sso.py").read_text()))
    assert {local_checks._get_setting_name(name) for name in found} == VARIABLES


@pytest.mark.django_db
def test_doctor_reports_problems_with_encryption_keys(settings: Any, tmp_path: Path) -> None:
    settings.WARREN_DATA_DIR = tmp_path
    (tmp_path / "secret-keys").touch(mode=0o644)
    assert "Other users of this machine can read" in key_check.check_encryption_keys().detail
    Broker.objects.create(name="depot", management_url="http://127.0.0.1:1", sealed=b"under another key")
    assert "depot" in key_check.check_encryption_keys().detail


def test_doctor_reports_malformed_hosts_and_origins(settings: Any) -> None:
    settings.ALLOWED_HOSTS = ["https://a.example", "b.example:8443", "fd00::5", "c.example", ".d.example", "[fd00::6]"]
    settings.CSRF_TRUSTED_ORIGINS = ["e.example", "https://f.example"]
    said = [one.detail.split(",")[0] for one in local_checks.check_settings({"WARREN_ALLOWED_HOSTS": "…"})]
    assert said == [
        "WARREN_ALLOWED_HOSTS contains https://a.example",
        "WARREN_ALLOWED_HOSTS contains b.example:8443",
        "WARREN_ALLOWED_HOSTS contains fd00::5",
        "WARREN_TRUSTED_ORIGINS contains e.example",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("environment", "is_wrong"),
    [
        ({"WARREN_HOST": "0.0.0.0"}, True),
        ({"WARREN_HOST": "::"}, True),
        ({"WARREN_HOST": "192.0.2.7", "WARREN_ALLOWED_HOSTS": ""}, False),
        ({"WARREN_HOST": "192.0.2.7"}, False),
        ({"WARREN_HOST": "0.0.0.0", "WARREN_ALLOWED_HOSTS": "warren.example.org"}, False),
        ({"WARREN_HOST": "0.0.0.0", "WARREN_ALLOWED_HOSTS": "localhost"}, False),
        ({}, False),
    ],
)
def test_doctor_warns_when_remote_browsers_would_be_rejected(
    environment: dict[str, str], is_wrong: bool, tmp_path: Path
) -> None:
    code = (
        "import django; django.setup()\n"
        "from dashboard.install.checks.local_checks import check_settings\n"
        "for one in check_settings(): print(one.detail, one.remedy)"
    )
    others = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    given = {**others, "DJANGO_SETTINGS_MODULE": "dashboard.settings", "WARREN_DATA_DIR": str(tmp_path), **environment}
    said = subprocess.run([sys.executable, "-c", code], cwd=ROOT, env=given, capture_output=True, text=True, check=True)
    assert ("Browsers on other machines get HTTP 400. Set WARREN_ALLOWED_HOSTS to" in said.stdout) is is_wrong


@pytest.mark.django_db
def test_doctor_cleans_up_its_test_job(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process_health.answer, "apply_async", lambda *_, **__: None)
    monkeypatch.setattr(process_health.current_app, "send_task", lambda *_, **__: None)
    wrong = {one.subject for one in process_health.check_background_processes(patience_s=0.1) if one.remedy}
    assert wrong == {"worker", "jobs"}
    assert not process_health.Job.objects.exists()


def test_doctor_reports_a_missing_data_folder(settings: Any, tmp_path: Path) -> None:
    settings.WARREN_DATA_DIR = str(tmp_path / "none")
    found = local_checks.check_data_folder()
    assert found.detail == f"{tmp_path / 'none'} does not exist."
