"""Scrapes that select queues, and the Grafana dashboard and KEDA example that use the series."""

import re
from pathlib import Path

import pytest
from django.test import Client
from prometheus_client.parser import text_string_to_metric_families

from brokers.metrics.registry import list_metrics
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.integrations.prometheus import broker_metrics
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user

pytestmark = pytest.mark.django_db

HELM = Path(__file__).resolve().parents[3] / "docker" / "helm"
IDLE = {"ready": 0, "unacked": 0, "time_lag": 0, "consumer_state": 0}


@pytest.fixture
def viewer(client: Client) -> Client:
    queues = [SnapshotObject("shop", name, IDLE) for name in ("orders.paid", "orders.new", "ordersXnew", "jobs[1]")]
    queues += [
        SnapshotObject("/", "orders.new", IDLE),
        SnapshotObject("/", "late", IDLE | {"ready": 5, "time_lag": 90}),
    ]
    append_snapshot(make_broker("eu"), {Kind.QUEUE: queues}, whole={"ready": 5, "unacked": 0})
    append_snapshot(make_broker("us"), {Kind.QUEUE: [SnapshotObject("shop", "orders.new", {"ready": 3, "unacked": 0})]})
    client.force_login(make_user(None, Role.VIEWER))
    return client


def scrape(client: Client, query: str, name: str = "warren_queue_time_lag_seconds") -> dict[str, float]:
    families = text_string_to_metric_families(client.get(f"/metrics?{query}").content.decode())
    samples = [sample for family in families for sample in family.samples if sample.name == name]
    found = {" ".join(sample.labels.values()): sample.value for sample in samples}
    assert len(found) == len(samples), "Prometheus rejects duplicate series."
    return found


def test_selected_queues_are_exported_even_when_idle(viewer: Client) -> None:
    worst = {"eu late /": 90}
    assert scrape(viewer, "") == worst
    assert scrape(viewer, "queue=late") == worst
    assert scrape(viewer, "queue=orders.new") == worst | {"eu orders.new shop": 0, "eu orders.new /": 0}
    assert scrape(viewer, "queue=orders.p*&queue=jobs[1]") == worst | {"eu orders.paid shop": 0, "eu jobs[1] shop": 0}
    assert scrape(viewer, "vhost=%2F") == worst | {"eu orders.new /": 0}
    assert scrape(viewer, "queue=") == worst


def test_unknown_lag_is_not_exported(viewer: Client) -> None:
    assert "us orders.new shop" in scrape(viewer, "broker=us", "warren_queue_ready_messages")
    assert scrape(viewer, "broker=us") == {"eu late /": 90}


def test_limit_keeps_the_first_queues_by_name(viewer: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker_metrics, "MAX_SELECTED_QUEUES", 2)
    assert set(scrape(viewer, "vhost=shop")) == {"eu late /", "eu jobs[1] shop", "eu orders.new shop"}
    assert scrape(viewer, "vhost=shop", "warren_broker_queues_selected") == {"eu": 4, "us": 1}


def test_dashboard_and_keda_example_use_exported_metrics(viewer: Client) -> None:
    exported = set(re.findall(r"# TYPE (\w+)", viewer.get("/metrics").content.decode()))
    exported |= {
        broker_metrics.build_prometheus_metric_name(Kind.QUEUE, measure)
        for measure in list_metrics(Kind.QUEUE)
        if measure.name in broker_metrics.QUEUE_MEASURES
    }
    for file in ("warren/files/grafana-dashboard.json", "examples/keda.yaml"):
        used = set(re.findall(r"warren_\w+", (HELM / file).read_text()))
        assert used
        assert used <= exported
