"""The registry of checks, the names of settings, and the probes' rules."""

import math
import threading
from pathlib import Path
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError

from dashboard.common.process_checks import probe_results, redis_status
from dashboard.common.process_checks.finding import Finding
from dashboard.core.config import environment as env
from dashboard.core.config.redis_config import load_redis_config
from dashboard.install.checks import key_check, monitor, service_checks
from dashboard.install.checks.local_checks import check_settings
from dashboard.install.checks.registry import CHECKS, Stage, run_checks
from dashboard.install.checks.startup import enforce_checks
from dashboard.install.supervisor.start_checks import CannotStartError
from tests.support.waiting import scale_timeout


def test_checks_need_only_earlier_checks() -> None:
    for index, check in enumerate(CHECKS):
        assert {*check.needs} <= {earlier.name for earlier in CHECKS[:index]}
        assert not check.fails & check.warns


@pytest.mark.parametrize(
    ("name", "closest"),
    [
        ("WARREN_REDIS_HOST", "WARREN_REDIS_URL"),
        ("WARREN_PASSWORD_SIGNIN", "WARREN_PASSWORD_SIGN_IN"),
        ("WARREN_REQUIRE_2FA", "WARREN_REQUIRE_SECOND_FACTOR"),
        ("WARREN_REQUIRE_MFA", "WARREN_REQUIRE_SECOND_FACTOR"),
        ("WARREN_SECRET_KEY_FILE", "WARREN_SECRET_KEYS_FILE"),
        ("WARREN_DB_URL", "WARREN_DATABASE_URL"),
        ("WARREN_REDIS_CA", "WARREN_REDIS_CA_FILE"),
        ("WARREN_PROXY", "WARREN_PROXIES"),
        ("WAREN_HTTPS", "WARREN_HTTPS"),
        ("warren_https", "WARREN_HTTPS"),
    ],
)
def test_misspelled_setting_gets_the_closest_name(name: str, closest: str) -> None:
    [finding] = check_settings({name: "secret"})
    assert str(finding) == f"{name} is not a Warren setting and has no effect. Did you mean {closest}?"


def test_other_variables_are_not_reported() -> None:
    names = "WARREN_SERVICE_HOST WARREN_WEB_PORT_80_TCP_ADDR WARREN_SECRET_KEYS_FILE WARREN_TEST_X DB_HOST"
    variables = dict.fromkeys(names.split(), "1") | {"WARREN_REDIS_PORT": "tcp://redis:6379", "WARREN_DOMAIN": ""}
    assert [finding.remedy for finding in check_settings(variables)] == [""]


def test_misspelled_boolean_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    for value, expected in {"True\r": True, " 1": True, "disabled": False, "OFF": False}.items():
        monkeypatch.setenv("WARREN_HTTPS", value)
        assert env.get_bool("WARREN_HTTPS", not expected) is expected
    monkeypatch.setenv("WARREN_HTTPS", "ture")
    with pytest.raises(ImproperlyConfigured, match="WARREN_HTTPS is 'ture'; it must be 1 or 0"):
        env.get_bool("WARREN_HTTPS", False)


@pytest.mark.parametrize("password", ["4711#x", "4711?x", "4711;x", "4711/x"])
def test_unescaped_redis_password_is_not_shown(password: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARREN_REDIS_URL", f"redis://user:{password}@redis/0")
    with pytest.raises(ImproperlyConfigured, match="percent-encode") as raised:
        load_redis_config()
    assert "4711" not in str(raised.value)


def _lose_connection() -> Finding:
    raise OperationalError("server closed the connection")


@pytest.mark.django_db
def test_database_outage_is_not_a_wrong_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_check, "check_key_matches_database", _lose_connection)
    assert [check.name for check, finding in run_checks(Stage.START) if finding.remedy] == ["database"]


@pytest.mark.django_db
def test_startup_does_not_wait_for_a_wrong_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_check, "check_key_matches_database", lambda: Finding("Keys", "Wrong key.", "Fix it."))
    with pytest.raises(CannotStartError, match=r"Wrong key\. Fix it\."):
        enforce_checks(Stage.START, wait_s=math.inf, on_wait=pytest.fail)


@pytest.mark.django_db
def test_stalled_process_is_live_only_during_an_outage(
    settings: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clock: Any
) -> None:
    def list_passing() -> list[str]:
        monitor.update_probes()
        return [name for name in probe_results.MAX_AGE_S if not probe_results.read_problem(tmp_path, "beat", name)]

    settings.WARREN_DATA_DIR = tmp_path
    monkeypatch.setattr(monitor, "_last_loop", {"beat": -math.inf})
    monitor.record_loop("beat")
    assert list_passing() == ["ready", "live"]
    clock.advance(200)
    assert list_passing() == []
    monkeypatch.setattr(service_checks, "check_database", _lose_connection)
    assert list_passing() == ["live"]


def test_unwritable_data_folder_fails_only_the_probe(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "probes").touch()
    for _ in range(2):
        probe_results.write_result(tmp_path, "worker", "live")
    assert caplog.text.count("Probes will fail") == 1
    assert probe_results.read_problem(tmp_path, "worker", "live")


def test_old_redis_success_is_not_reported_while_a_check_hangs(monkeypatch):
    cache, timed_out = redis_status._StatusCache(), threading.Event()
    cache._status = redis_status.RedisStatus(Finding("Redis", "Responding."), None)
    monkeypatch.setattr(
        redis_status, "check_redis", lambda: timed_out.wait(scale_timeout(30)) and Finding("Redis", "Down.", "Fix.")
    )
    assert cache.get() is None
    timed_out.set()
    cache._pending.result()
    assert cache.get().connection.detail == "Down."
