"""System problems on pages, in the API, in /metrics and in doctor."""

from datetime import timedelta
from functools import partial
from typing import Any

import pytest

from brokers.core.clock import now, now_ms
from brokers.findings.models import Occurrence
from dashboard.accounts import tokens
from dashboard.accounts.models import ApiToken, AuditEntry, Role
from dashboard.accounts.rights import load_rights
from dashboard.install.checks.system_check import check_system_status
from dashboard.problems.queries.open_problems import get_problem_count
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, queue_without_consumers, store_poll
from tests.problems.system.support import Installation, record_run
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.planted_fault, pytest.mark.django_db(transaction=True)]
TITLE = "Job cleanup is failing"


@pytest.fixture(autouse=True)
def _problems(warren: Installation) -> None:
    tokens.create_token(make_user("ci"), "hidden-token", now() + timedelta(days=1))
    ApiToken.objects.update(created_at=now() - timedelta(days=89), last_used_at=now())
    warren.run(2, partial(record_run, "Job cleanup"))


def test_every_surface_shows_the_problem_without_a_broker(settings: Any) -> None:
    settings.WARREN_HEARTBEAT_URL = ""
    user = make_user("ada", Role.ADMINISTRATOR)
    client = signed_in(user)
    for path in ("/", "/problems", "/problems?q=cleanup", "/settings/brokers", "/api/v1/system/problems"):
        assert TITLE in client.get(path).text, path
    for path in ("/recommendations", "/problems?severity=critical", "/api/v1/problems"):
        assert TITLE not in client.get(path).text, path
    assert get_problem_count(load_rights(user), None, None, now_ms()).total == 2
    assert 'warren_task_failing{task="Job cleanup"} 1.0' in client.get("/metrics").text
    assert "WARREN_HEARTBEAT_URL" in client.get("/settings/brokers").text
    assert [finding.subject for finding in check_system_status() if finding.remedy] == ["Tasks", "API tokens"]
    assert all(finding.is_warning for finding in check_system_status())


def test_users_see_only_what_their_role_allows() -> None:
    broker = store_poll()
    viewer = signed_in(make_user("viewer", Role.VIEWER))
    limited = signed_in(make_user("limited", (Role.ADMINISTRATOR, broker)))
    for path in ("/", "/problems", "/settings/brokers", "/api/v1/system/problems", "/metrics"):
        text = viewer.get(path).text
        assert "Job cleanup" in text, path
        assert "hidden-token" not in text, path
        assert "RuntimeError" not in text, path
        assert "Job cleanup" not in limited.get(path).text, path
    url = f"/problems/system/{Occurrence.objects.get(title=TITLE).pk}/acknowledge"
    assert viewer.post(url).status_code == 403
    assert limited.post(url).status_code == 404


def test_operator_acknowledges_until_the_problem_resolves(warren: Installation) -> None:
    client = signed_in(make_user("otto", Role.OPERATOR))
    pk = Occurrence.objects.get(title=TITLE).pk
    api = f"/api/v1/system/problems/{pk}/acknowledge"
    client.post(f"/problems/system/{pk}/acknowledge")
    assert "1 of 1 acknowledged." in client.get("/problems").text
    assert client.delete(api).status_code == 204
    assert client.get("/api/v1/system/problems").json()["items"][0]["status"] == "unacknowledged"
    assert client.post(api, {"comment": "Mine"}, "application/json").json()["acknowledged_by"] == "otto"
    assert AuditEntry.objects.filter(subject=TITLE).count() == 3
    warren.run(2, partial(record_run, "Job cleanup", function=list))
    assert client.post(api, {}, "application/json").status_code == 409
    assert TITLE in client.get("/history").text


def test_critical_alert_is_listed_before_a_system_warning() -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    fire_alert(make_rule("Orders are late", severity="critical"), broker, "a", "orders")
    client = signed_in(make_user("ada", Role.ADMINISTRATOR))
    for path in ("/", "/problems"):
        text = client.get(path).text
        assert text.index(f"/brokers/{broker.pk}/problems/") < text.index(TITLE)


@pytest.mark.planted_fault
def test_metrics_survive_a_failing_status(monkeypatch) -> None:
    monkeypatch.setattr("dashboard.problems.system.status.read_disk_health", lambda _: 1 / 0)
    assert "warren_alerting_healthy 0.0" in signed_in(make_user("root", Role.ADMINISTRATOR)).get("/metrics").text


def test_advice_is_shown_until_the_problem_is_resolving(warren: Installation) -> None:
    client = signed_in(make_user("ada", Role.ADMINISTRATOR))
    assert "revoke the old token" in client.get("/problems").text
    ApiToken.objects.all().delete()
    assert "Resolving" in client.get("/settings/brokers").text
    warren.run(1)
    page = client.get("/problems").text
    assert "Resolving" in page
    assert "revoke the old token" not in page
