"""Other checks and pages agree that a drained node is planned maintenance."""

import pytest

from brokers.cluster.probe.models import ProbeRound
from brokers.core.clock import MINUTE_MS, now_ms
from brokers.findings.current import get_current_findings
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.warren.detectors import detect_problems
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


def stop_node(drained_minutes, failed_steps):
    broker = make_broker("shop")
    at_ms = now_ms()
    for step in failed_steps:
        ProbeRound.objects.create(broker=broker, at_ms=at_ms, took_ms=1, failed=step)
    nodes = [SnapshotObject("", f"rabbit@{host}", {"running": 1, "uptime": 9000}, NodeDetail()) for host in "ab"]
    drained = NodeDetail(drained_ms=at_ms - drained_minutes * MINUTE_MS)
    nodes.append(SnapshotObject("", "rabbit@c", {"running": 0}, drained))
    append_snapshot(broker, {Kind.NODE: nodes}, whole={"probe_failed": 1})
    detect_problems(broker)
    return broker


@pytest.mark.parametrize(
    ("minutes", "steps", "is_problem"),
    [(1, ("", "", "connect"), False), (16, ("", "", "connect"), True), (1, ("", "connect", "connect"), True)],
)
def test_probe_may_fail_only_on_the_drained_node(minutes, steps, is_problem):
    findings = get_current_findings(stop_node(minutes, steps).pk).findings
    assert any(one.code == "probe_failed" for one in findings) == is_problem


@pytest.mark.parametrize(("minutes", "text"), [(1, "In maintenance: c."), (16, "Down: c.")])
def test_cluster_page_names_the_maintenance(minutes, text):
    url = f"/brokers/{stop_node(minutes, ()).pk}/cluster"
    assert text in Page.open(signed_in(make_user(None, Role.VIEWER)), url).text
