"""Settings from files, Kubernetes Service variables, and validation of the Redis settings."""

import os
import ssl
from pathlib import Path

import pytest
from django.core.exceptions import ImproperlyConfigured
from kombu import Connection

from dashboard.core.config import environment as env
from dashboard.core.config.redis_config import load_redis_config
from dashboard.install.checks.local_checks import check_settings


def test_setting_is_read_from_a_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "secret").write_bytes(" pässword \r\n".encode())
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WARREN_OIDC_CLIENT_SECRET_FILE", "secret")
    monkeypatch.setenv("WARREN_OIDC_CLIENT_SECRET", "")
    env.make_file_paths_absolute()
    monkeypatch.chdir("/")
    assert env.get_settings_by_prefix("WARREN_OIDC_") == {"WARREN_OIDC_CLIENT_SECRET": " pässword "}
    monkeypatch.setenv("WARREN_OIDC_CLIENT_SECRET", "other")
    with pytest.raises(ImproperlyConfigured, match="Both WARREN_OIDC_CLIENT_SECRET and"):
        env.get_text("WARREN_OIDC_CLIENT_SECRET")


@pytest.mark.parametrize(
    ("content", "error"),
    [(None, "No such file"), (b"\n", "is empty"), (b"\xff", "not UTF-8"), (b"x" * 2**21, "larger than 1 MiB")],
    ids=["missing", "empty", "binary", "large"],
)
def test_unusable_file_is_an_error(
    content: bytes | None, error: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    if content is not None:
        (tmp_path / "url").write_bytes(content)
    monkeypatch.setenv("WARREN_DATABASE_URL_FILE", str(tmp_path / "url"))
    monkeypatch.delenv("WARREN_DATABASE_URL", raising=False)
    with pytest.raises(ImproperlyConfigured, match=error):
        env.get_text("WARREN_DATABASE_URL")


def test_kubernetes_service_variables_are_ignored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("WARREN_PORT", "tcp://10.96.0.7:80")
    assert env.get_int("WARREN_PORT", 8000) == 8000
    variables = {
        "WARREN_PORT": os.environ["WARREN_PORT"],
        "WARREN_SERVICE_HOST": "10.96.0.7",
        "WARREN_SERVICE_PORT_HTTP": "80",
        "WARREN_PORT_80_TCP_ADDR": "10.96.0.7",
        "WARREN_REDIS_PORT": "tcp://10.96.0.8:6379",
        "WARREN_SECRET_KEYS_FILE": "/run/secrets/keys",
        "WARREN_REDIS_CA_FILE": "/run/secrets/ca",
        "WARREN_SECRET_KEY_FILE": "/run/secrets/keys",
    }
    assert [finding.detail.split()[0] for finding in check_settings(variables)] == ["WARREN_SECRET_KEY_FILE"]


def test_tls_parameters_in_the_url_do_not_disable_verification(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARREN_REDIS_URL", "rediss://redis.example.org/0?ssl_check_hostname=false")
    config = load_redis_config()
    assert config is not None
    assert Connection(config.broker_url, ssl=config.tls).ssl == {
        "ssl_cert_reqs": ssl.CERT_REQUIRED,
        "ssl_check_hostname": False,
    }


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"URL": "redis://:hunter2/x@host/0"}, "percent-encode"),
        ({"URL": "host:6379"}, "not a valid URL"),
        ({"URL": "sentinel://:hunter2@host:26379"}, "set WARREN_REDIS_SENTINELS"),
        ({"SENTINELS": "a:26379"}, "MASTER_NAME"),
        ({"URL": "redis://:hunter2@main:6379", "SENTINELS": "a"}, "has no port"),
        ({"URL": "redis://main", "SENTINELS": "redis://:hunter2@a"}, "host:port pairs"),
        ({"URL": "redis://host", "CA_FILE": __file__}, "doesn't start with rediss://"),
        ({"URL": "rediss://host", "CA_FILE": __file__}, "no PEM certificate"),
        ({"URL": "rediss://host", "KEY_FILE": __file__}, "client certificate"),
        ({"URL": "rediss://host?ssl_cert_reqs=requierd"}, "must be required, optional or none"),
    ],
)
def test_invalid_redis_settings_are_explained(
    settings: dict[str, str], error: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in settings.items():
        monkeypatch.setenv(f"WARREN_REDIS_{name}", value)
    with pytest.raises(ImproperlyConfigured, match=error) as raised:
        load_redis_config()
    assert "hunter2" not in str(raised.value)
