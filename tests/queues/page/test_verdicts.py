"""One finding decides a queue's badge on its page, in lists and in the API."""

from unittest import mock

import pytest
from django.urls import reverse

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.detection.rule_flags import compute_problem_flags
from brokers.findings.finding import Finding
from brokers.findings.models import DetectorRecord
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.status.summary import clear_summary_cache
from dashboard.accounts.models import Role
from dashboard.integrations.cli.queues import _format_row
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.support import fire_alert, list_problem_rows
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems, store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


class Shop:
    def __init__(self, **metrics):
        self.broker = make_broker()
        self.client = signed_in(make_user(None, Role.OPERATOR))
        metrics = {"ready": 0, "unacked": 0, "consumers": 1, "consumer_state": 1} | metrics
        for second in (0, 20):
            queue = snapshot_queue("shop", "work", published=second * 5, acknowledged=second * 5, **metrics)
            at_ms = clock.now_ms() - 20_000 + second * 1000
            append_snapshot(self.broker, {Kind.QUEUE: [queue]}, at_ms=at_ms, cadence_ms=60_000)
        detect_problems(self.broker)

    def report(self, **fields):
        place = {"kind": "queue", "vhost": "shop", "name": "work"}
        finding = Finding(**place | {"code": "new_fault", "title": "New fault", "severity": Severity.WARNING} | fields)
        store_findings(self.broker, "consumers", finding)
        return finding

    def read_verdict(self):
        """Return the state, label and tone, after checking that the header, the list and the API agree."""
        root = f"/brokers/{self.broker.pk}"
        self.page = self.client.get(f"{root}/queue?vhost=shop&name=work")
        item = self.client.get(f"/api/v1{root}/queues/shop/work").json()
        [badge] = self.page.context["page"].status.badges
        assert item["badges"] == [{"label": badge.word, "tone": badge.tone}]
        assert badge.word in self.client.get(f"{root}/queues?state={item['state']}").text.partition("<tbody")[2]
        assert item["has_problem"] == (badge.tone in {"warning", "critical"})
        return item["state"], badge.word, badge.tone


def test_a_recommendation_leaves_a_queue_green():
    shop = Shop()
    shop.report(severity=Severity.NOTICE)
    assert shop.read_verdict() == ("ok", "Keeping up", "ok")
    assert "Matches publish rate" in shop.page.text


@pytest.mark.parametrize(
    ("fields", "verdict"),
    [
        ({}, ("ok", "New fault", "warning")),
        ({"is_loss": True, "severity": Severity.CRITICAL}, ("losing", "Losing messages", "critical")),
        (
            {"is_loss": True, "kind": "broker", "vhost": "", "queues": (("shop", "work"),), "detail": "other-vhost"},
            ("losing", "Losing messages", "warning"),
        ),
    ],
)
def test_a_queue_with_a_finding_is_never_green(fields, verdict):
    shop = Shop()
    shop.report(**fields)
    assert shop.read_verdict() == verdict
    for text in ("Keeping up", "Matches publish rate", "other-vhost"):
        assert text not in shop.page.text


def test_an_expected_finding_is_neutral():
    shop = Shop(ready=9, consumers=0, consumer_state=5)
    key = shop.report(code="no_consumer", title="No consumers").get_identity(shop.broker.pk).key
    assert shop.read_verdict() == ("stopped", "No consumers", "warning")
    Page.open(shop.client, reverse("pages:problem_expect", args=[shop.broker.pk, key])).press("Silence")
    assert shop.read_verdict() == ("stopped", "No consumers (silenced)", "idle")
    assert "warning" not in {line.tone for line in shop.page.context["page"].status.lines}


def test_a_queue_is_not_green_while_a_detector_fails():
    shop = Shop()
    DetectorRecord.objects.filter(detector="consumers").update(failed=True)
    assert shop.read_verdict() == ("ok", "Not checked", "unknown")


@pytest.mark.parametrize(
    ("metrics", "code", "state"),
    [
        ({"failure_state": 3}, "rejects_lost", "failing"),
        ({"failure_state": 1}, "expired_loss", "expiring"),
        ({"failure_state": 2}, "delivery_limit_loss", "redelivery_loop"),
        ({"ready": 9, "consumers": 0, "consumer_state": 5}, "expired_loss", "stopped"),
        ({"ready": 9, "consumers": 0, "consumer_state": 5}, "losing_messages", "losing"),
    ],
)
def test_loss_does_not_hide_an_unhealthy_api_state(metrics, code, state):
    shop = Shop(**metrics)
    shop.report(code=code, is_loss=True, severity=Severity.CRITICAL)
    url = f"/api/v1/brokers/{shop.broker.pk}/queues"
    assert shop.client.get(f"{url}/shop/work").json()["state"] == state
    assert [one["name"] for one in shop.client.get(f"{url}?state={state}").json()["items"]] == ["work"]


def test_a_full_temporary_queue_is_losing_for_programs_and_rules_only():
    broker = make_broker()
    detail = QueueDetail(type="classic", auto_delete=True, arguments={"x-max-length": 100})
    metrics = {"ready": 100, "unacked": 0, "consumers": 1, "delivered": 0, "redelivered": 0}
    for second in (0, 30, 60):
        queue = snapshot_queue("shop", "work", detail=detail, published=50 * second, **metrics)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=clock.now_ms() + 1000 * (second - 60), cadence_ms=30_000)
    detect_problems(broker)
    snapshot = get_latest_snapshot(broker.pk)
    assert compute_problem_flags(snapshot, Kind.QUEUE, "losing_messages", snapshot.table(Kind.QUEUE).slots) == [1]
    item = signed_in(make_user(None, Role.VIEWER)).get(f"/api/v1/brokers/{broker.pk}/queues/shop/work").json()
    assert (item["state"], item["has_problem"]) == ("losing", False)


@pytest.mark.gate
def test_pages_read_findings_without_checking_queues_again():
    shop = Shop(ready=9, consumers=0, consumer_state=5)
    make_webhook("ops", fallback=True)
    [row] = list_problem_rows()
    clear_summary_cache(shop.broker.pk)
    with mock.patch("brokers.detection.analysis.snapshot.QueueChecks") as checks:
        assert shop.read_verdict() == ("stopped", "No consumers", "warning")
        for path in ("/", "/problems", "/api/v1/problems", row.url):
            assert "No consumers" in shop.client.get(path, follow=True).text
    checks.assert_not_called()


@pytest.mark.parametrize("is_alert", [False, True])
def test_the_command_line_marks_a_problem_and_keeps_the_api_state(is_alert):
    shop = Shop()
    if is_alert:
        fire_alert(make_rule("Backlog", measure="ready"), shop.broker, "shop", "work")
    else:
        shop.report()
    [item] = shop.client.get(f"/api/v1/brokers/{shop.broker.pk}/queues").json()["items"]
    assert item["state"] == "ok"
    row = _format_row(item)
    assert (row[3], row[-1]) == ("ok", "problem")
