"""Warren's connections to a real Redis and PgBouncer, and what `warren doctor` reports about them."""

from contextlib import ExitStack
from pathlib import Path
from typing import Any

import dj_database_url
import pytest
from django.db import connections, transaction
from pytest_django import DjangoDbBlocker

from dashboard.common.process_checks.finding import Finding
from dashboard.common.process_checks.redis_check import check_certificate_verification, check_redis
from dashboard.core.config.postgresql import is_behind_connection_pooler
from dashboard.core.config.redis_config import load_redis_config
from dashboard.install import install_lock
from dashboard.install.backup.databases import open_temporary_connection
from dashboard.install.checks import shared_settings, web_checks
from tests.support.servers import services
from tests.support.servers.postgres import Postgres
from tests.support.simulated.misbehaving import misbehaving_server, respond_with


@pytest.mark.slow
def test_redis_certificate_is_verified(settings: Any, tmp_path: Path) -> None:
    certificates = services.write_certificates(tmp_path)
    trusted = services.build_tls_settings(certificates)

    def check(port: int, password: str = services.ENCODED_PASSWORD, query: str = "", **changes: str) -> Finding:
        url = f"rediss://:{password}@127.0.0.1:{port}/0{query}"
        with pytest.MonkeyPatch.context() as patch:
            for name, value in {**trusted, "WARREN_REDIS_URL": url, **changes}.items():
                patch.setenv(name, value)
            settings.WARREN_REDIS = load_redis_config()
        finding = check_redis()
        assert password not in finding.detail
        return finding

    with services.redis_server(certificates) as server:
        assert check(server.port).detail.endswith("over TLS. The certificate is verified.")
        assert "Set WARREN_REDIS_CA_FILE" in check(server.port, WARREN_REDIS_CA_FILE="").remedy
        assert not check(server.port, query="?ssl_cert_reqs=none", WARREN_REDIS_CA_FILE="").remedy
        assert "Remove ssl_cert_reqs" in next(check_certificate_verification()).remedy
        assert "username and password" in check(server.port, "hunter2").remedy
        wrong_master = {"WARREN_REDIS_URL": "rediss://other", "WARREN_REDIS_SENTINELS": f"127.0.0.1:{server.port}"}
        assert "WARREN_REDIS_SENTINELS" in check(server.port, **wrong_master).remedy
    assert "Check that Redis is running" in check(server.port).remedy
    with services.redis_server(services.write_certificates(tmp_path, "other.example.org")) as server:
        assert "host name that is in Redis's certificate" in check(server.port).remedy


@pytest.mark.slow
def test_database_access_works_through_pgbouncer(
    postgres: Postgres, django_db_blocker: DjangoDbBlocker, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ExitStack() as stack:
        stack.enter_context(django_db_blocker.unblock())
        urls = {"direct": postgres.create_database(), "pooled": stack.enter_context(services.pgbouncer(postgres))}
        for alias, url in {**urls, "other": urls["pooled"]}.items():
            stack.enter_context(
                open_temporary_connection(alias, dj_database_url.parse(url, engine="dashboard.core.config.postgresql"))
            )

        def streams(alias: str) -> bool:
            with connections[alias].chunked_cursor() as cursor:
                return hasattr(cursor.cursor, "withhold")

        assert (
            is_behind_connection_pooler(connections["direct"]),
            is_behind_connection_pooler(connections["pooled"]),
        ) == (False, True)
        assert (streams("direct"), streams("pooled")) == (True, False)
        with transaction.atomic(using="pooled"):
            assert streams("pooled")

        monkeypatch.setattr(install_lock, "connection", connections["pooled"])
        connections["other"].set_autocommit(False)
        with install_lock._hold_database_lock(pytest.fail):
            assert not install_lock._try_to_acquire_advisory_lock(connections["other"])
        assert install_lock._try_to_acquire_advisory_lock(connections["other"])


def test_doctor_reports_settings_that_differ_between_processes(settings: Any) -> None:
    reported = shared_settings.compute_setting_digests()
    assert shared_settings.find_differing_settings(reported) == []
    settings.WARREN_HEARTBEAT_URL = "https://example.org/ping"
    assert shared_settings.find_differing_settings(reported) == ["WARREN_HEARTBEAT_URL"]
    settings.SECRET_KEY = "another key"
    assert shared_settings.find_differing_settings(reported) == [shared_settings.KEYS]


@pytest.mark.parametrize(
    ("status", "message", "is_wrong"),
    [(200, "Can't open a WebSocket", True), (404, "returned HTTP 404", True), (401, "Not checked", False)],
)
def test_doctor_checks_the_proxy(status: int, message: str, is_wrong: bool, settings: Any) -> None:
    with misbehaving_server(respond_with({})) as web, misbehaving_server(respond_with({}, status)) as proxy:
        settings.WARREN_HOST, settings.WARREN_PORT, settings.PUBLIC_URL = "127.0.0.1", web.port, proxy.url
        _web, finding = web_checks.check_web_server()
    assert message in finding.detail
    assert bool(finding.remedy) is is_wrong
