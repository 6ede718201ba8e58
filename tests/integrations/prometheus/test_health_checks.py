"""Tests for the responses and permissions of /healthz, /readyz and /metrics."""

import time
from typing import Any

import msgspec
import pytest
from django.db import OperationalError, connection
from django.db.migrations.recorder import MigrationRecorder
from django.http import HttpResponse
from django.test import Client
from prometheus_client.parser import text_string_to_metric_families

from brokers.metrics.series.models import Span
from brokers.polling.models import PollState
from brokers.polling.responses.costs import PollCosts, RequestCost
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from tests.support.builders import append_snapshot, make_broker, make_user

pytestmark = pytest.mark.django_db


def scrape(user: User | None, **headers: str) -> HttpResponse:
    if user is not None:
        headers["Authorization"] = f"Bearer {tokens.create_token(user, 'prometheus')[0]}"
    return Client().get("/metrics", headers=headers)


def parse_samples(answer: HttpResponse) -> dict[tuple[str, ...], float]:
    assert answer.status_code == 200, answer.content
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(answer.content.decode())
        for sample in family.samples
    }


def parse_checks(answer: HttpResponse) -> dict[str, dict[str, Any]]:
    return {check["name"]: check for check in answer.json()["checks"]}


def test_healthz_passes_without_a_database(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "cursor", _raise_database_error)
    answer = Client().get("/healthz")
    assert (answer.status_code, answer.content) == (200, b"ok\n")


def test_readyz_passes_without_brokers_or_workers() -> None:
    answer = Client().get("/readyz")
    assert answer.status_code == 200
    assert answer.json()["ready"] is True
    assert {name: check["ok"] for name, check in parse_checks(answer).items()} == {
        "database": True,
        "migrations": True,
        "keys": True,
        "storage": True,
        "collector": True,
    }


def test_readyz_reports_stopped_collector_without_details() -> None:
    broker = make_broker("secret-name", management_url="http://10.0.0.7:15672")
    long_ago = time.time_ns() // 1_000_000 - 3_600_000
    PollState.objects.filter(broker=broker).update(last_tick_ms=long_ago, last_ok_ms=long_ago)
    answer = Client().get("/readyz")
    assert answer.status_code == 200
    assert parse_checks(answer)["collector"] == {
        "name": "collector",
        "ok": False,
        "required": False,
        "sentence": "Collector: stopped.",
    }
    assert "secret-name" not in answer.content.decode()


def test_readyz_fails_while_the_database_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "cursor", _raise_database_error)
    answer = Client().get("/readyz")
    assert answer.status_code == 503
    assert answer.headers["Retry-After"] == "5"
    assert parse_checks(answer)["database"]["sentence"].startswith("The database is not responding")
    assert "10.0.0.7" not in answer.content.decode()


def test_readyz_fails_after_a_newer_version_has_migrated(caplog) -> None:
    assert Client().get("/readyz").status_code == 200
    MigrationRecorder(connection).record_applied("alerts", "9999_later")
    answer = Client().get("/readyz")
    assert answer.status_code == 503
    assert "A newer version" in parse_checks(answer)["version"]["sentence"]
    assert "alerts.9999_later" in caplog.text


def test_readyz_fails_while_a_migration_is_missing() -> None:
    applied = MigrationRecorder.Migration.objects.filter(app="series")
    names = list(applied.values_list("name", flat=True))
    applied.delete()
    answer = Client().get("/readyz")
    assert answer.status_code == 503
    assert "manage.py prepare" in parse_checks(answer)["migrations"]["sentence"]
    # Readiness recovers once the migrations are applied.
    for name in names:
        MigrationRecorder(connection).record_applied("series", name)
    assert Client().get("/readyz").status_code == 200


def test_metrics_include_collector_statistics() -> None:
    shop = make_broker('shop "one"')
    make_broker("attic", paused=True)
    now = time.time_ns() // 1_000_000
    measures = PollCosts(
        calls=(
            RequestCost("overview", seconds=0.25, wire_bytes=1200),
            RequestCost("queues", seconds=0.5, wire_bytes=800),
        ),
        began_ms=now - 7000,
        cpu_s=0.125,
        answer_to_row_ms=40,
        rows={"queue": 10_000, "vhost": 3},
    )
    PollState.objects.filter(broker=shop).update(
        last_tick_ms=now - 4000, last_ok_ms=now - 4000, measures=msgspec.json.encode(measures), cadence_ms=10_000
    )
    found = parse_samples(scrape(make_user(None, Role.VIEWER)))
    assert found["warren_brokers", "live"] == 1
    assert found["warren_brokers", "paused"] == 1
    assert found["warren_broker_state", 'shop "one"', "live"] == 1
    assert found["warren_broker_state", 'shop "one"', "unreachable"] == 0
    assert 4 <= found["warren_broker_poll_age_seconds", 'shop "one"'] < 60
    assert found["warren_broker_poll_cadence_seconds", 'shop "one"'] == 10
    assert found["warren_broker_tick_broker_seconds", 'shop "one"'] == 0.75
    assert found["warren_broker_tick_cpu_seconds", 'shop "one"'] == 0.125
    assert found["warren_broker_answer_to_row_seconds", 'shop "one"'] == 0.04
    assert found["warren_broker_tick_wire_bytes", 'shop "one"'] == 2000
    assert found["warren_broker_objects", 'shop "one"', "queue"] == 10_000
    assert ("warren_broker_poll_age_seconds", "attic") not in found
    assert found["warren_websockets_open",] == 0
    assert found["process_resident_memory_bytes",] > 1e6


def test_metrics_include_history_size_and_compaction_lag() -> None:
    shop = make_broker("shop")
    now = time.time_ns() // 1_000_000
    append_snapshot(shop, {}, whole={"ready": 1}, at_ms=now - 90_000)
    append_snapshot(shop, {}, whole={"ready": 1}, at_ms=now)
    Span.objects.create(
        broker=shop, level=1, start_ms=0, end_ms=3_600_000, ticks=b"", samples=1, known=1, stored_bytes=12_345
    )
    found = parse_samples(scrape(make_user(None, Role.VIEWER)))
    assert found["warren_history_snapshots", "shop"] == 2
    assert 90 <= found["warren_history_oldest_snapshot_age_seconds", "shop"] < 150
    assert found["warren_history_bytes", "shop", "minute"] == 12_345


def test_each_broker_adds_a_limited_number_of_series() -> None:
    viewer = make_user(None, Role.VIEWER)
    counts = []
    for _ in range(3):
        make_broker()
        counts.append(len(parse_samples(scrape(viewer))))
    assert counts[2] - counts[1] == counts[1] - counts[0] <= 20
    assert Broker.objects.count() == 3


def test_metrics_support_openmetrics_format() -> None:
    answer = scrape(make_user(None, Role.VIEWER), Accept="application/openmetrics-text; version=1.0.0")
    assert answer.headers["Content-Type"].startswith("application/openmetrics-text")
    assert answer.content.endswith(b"# EOF\n")


def test_metrics_require_viewer_role_on_all_brokers() -> None:
    shop = make_broker("shop")
    assert scrape(None).status_code == 401
    assert scrape(None, Authorization="Bearer wrn_wrong").status_code == 401
    for grants in ((), ((Role.ADMINISTRATOR, shop),), ((Role.VIEWER, shop, "*"),)):
        answer = scrape(make_user(None, *grants))
        assert answer.status_code == 403
        assert "shop" not in answer.content.decode()
    client = Client()
    client.force_login(make_user(None, Role.OPERATOR))
    assert client.get("/metrics").status_code == 200


@pytest.mark.parametrize("path", ["/healthz", "/readyz", "/metrics"])
def test_endpoints_reject_post(path: str) -> None:
    assert Client().post(path).status_code == 405


def test_probes_and_scrapes_accept_an_ip_address_as_host(settings: Any) -> None:
    settings.ALLOWED_HOSTS = ["warren.example.org"]
    viewer = make_user(None, Role.VIEWER)
    for host in ("10.42.0.7:8000", "[fd00::7]:8000"):
        assert Client().get("/healthz", headers={"Host": host}).status_code == 200
        assert Client().get("/readyz", headers={"Host": host}).status_code == 200
        assert scrape(None, Host=host).status_code == 401
        assert Client().get("/account/sign-in", headers={"Host": host}).status_code == 400
    assert scrape(viewer, Host="10.42.0.7:8000").status_code == 200
    assert Client().get("/readyz", headers={"Host": "10.42.0.7.example.org"}).status_code == 400


def _raise_database_error(*_: Any) -> Any:
    raise OperationalError("connection to 10.0.0.7 refused")
