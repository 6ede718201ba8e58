"""The path from a detector's module to pages and channels."""

import sys

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from msgspec.structs import replace

from brokers import tasks as problem_tasks
from brokers.core.by_broker import clear_broker_caches
from brokers.core.severity import Severity
from brokers.detection import detectors
from brokers.detection.registry import get_detectors
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.metrics.series.metrics import Kind
from brokers.polling.outcome import PollOutcome
from brokers.polling.poll import Poll
from brokers.problems.tracking import track_problems
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.problems.actions.problems import acknowledge_problems
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.problems.support import get_problem_statuses, list_problem_rows, queue_without_consumers, store_poll
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db

HEALTHY = snapshot_queue("/", "orders", ready=0, unacked=0, consumers=1)
DROPS = Finding(code="unroutable", kind="exchange", vhost="/", name="orders", severity=Severity.WARNING, title="Drops")
MODULE = """
from brokers.detection.detector import Detector, Result
from brokers.core.severity import Severity
from brokers.findings.finding import Finding

FOUND = [
    Finding(code="moths", kind="queue", vhost="/", name="pay.a", severity=Severity.CRITICAL, title="Moths",
            detail="Two moths are in the relay.", advice="Remove them.", delay_ms=0)
]
DETECTOR = Detector(name="moths", label="Moth check", detect=lambda context: Result(FOUND))
"""


@pytest.fixture
def new_module(tmp_path, monkeypatch):
    (tmp_path / "moths.py").write_text(MODULE)
    monkeypatch.setattr(detectors, "__path__", [*detectors.__path__, str(tmp_path)])
    get_detectors.cache_clear()
    get_detectors()
    yield sys.modules.pop(f"{detectors.__name__}.moths")
    get_detectors.cache_clear()


@pytest.mark.gate
def test_new_module_is_all_that_a_detector_needs(clock, new_module):
    make_webhook("ops", fallback=True)
    cluster = Cluster(clock)
    [message] = cluster.run(60)["ops"]
    assert (message.title, message.advice) == ("Critical: Moths (pay.a on shop)", "Remove them.")

    new_module.FOUND.clear()
    clear_broker_caches()  # as in the web process, which doesn't run the detector
    client = signed_in(make_user(None, Role.VIEWER))
    assert "Two moths are in the relay." in Page.open(client, "/problems").text
    assert "Moths" in Page.open(client, f"/brokers/{cluster.broker.pk}/queue", vhost="/", name="pay.a").text
    assert [one["title"] for one in client.get("/api/v1/problems").json()["items"]] == ["Moths"]
    assert cluster.run_for_titles(180, 60) == {"ops": ["Resolved: Moths (pay.a on shop)"]}


def test_poll_task_detects_and_records_a_problem(clock, monkeypatch):
    broker = make_broker()
    append_snapshot(broker, {Kind.QUEUE: [queue_without_consumers("/", "orders")]}, at_ms=clock.now_ms)
    monkeypatch.setattr(Poll, "fetch", lambda _: None)
    monkeypatch.setattr(Poll, "store", lambda attempt, _: setattr(attempt, "outcome", PollOutcome.STORED))
    problem_tasks.poll(broker.pk, "token")
    assert Occurrence.objects.get().title == "No consumers"


def test_unchanged_findings_are_not_written_again(clock):
    cluster = Cluster(clock)
    cluster.faults = {"pay.a": "stopped", "b": "alarm"}
    cluster.run(30)
    with CaptureQueriesContext(connection) as queries:
        cluster.run(30)
    writes = [one["sql"] for one in queries if one["sql"].startswith(("UPDATE", "INSERT"))]
    assert len(cluster.problems.all) == 2
    assert [sql for sql in writes if '"findings"' in sql or "problems_occurrence" in sql] == []


@pytest.mark.gate
def test_pages_do_not_claim_no_problems_while_nothing_checks_the_polls(clock):
    cluster = Cluster(clock)
    cluster.run(30)
    client = signed_in(make_user(None, Role.VIEWER))
    assert "No problems" in Page.open(client, "/problems").text
    clock.advance(120)
    append_snapshot(cluster.broker, cluster.build_objects(120), at_ms=clock.now_ms)
    for path in ("/", f"/brokers/{cluster.broker.pk}/cluster", "/problems"):
        text = client.get(path, follow=True).text
        assert "No problems" not in text
    assert "hasn’t been checked for problems" in text
    assert client.get("/api/v1/problems").json()["failed_checks"] == ["Problem detection"]


def test_acknowledging_closes_an_event_but_not_the_next_one(clock):
    broker = store_poll(HEALTHY)
    event = replace(DROPS, is_event=True, since_ms=clock.now_ms)
    store_findings(broker, "unroutable", event)
    acknowledge_problems(get_command_line_actor(), [list_problem_rows()[0].problem])
    track_problems(clock.now_ms)
    assert get_current_findings(broker.pk).findings == []
    assert Occurrence.objects.get().ending.startswith("Acknowledged by")
    for _ in range(2):
        clock.advance(10)
        store_findings(broker, "unroutable", replace(event, since_ms=clock.now_ms))
        track_problems(clock.now_ms)
        assert get_problem_statuses() == {"Drops on orders": "unacknowledged"}
    assert [bool(one.ending) for one in Occurrence.objects.order_by("pk")] == [True, True, False]
