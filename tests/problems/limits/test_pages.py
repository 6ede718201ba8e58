"""Pages and the API show the usage of the limits that a user may see."""

import msgspec
import pytest

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.detection.detectors.limits.state import (
    DETECTOR_NAME,
    LimitKey,
    Resource,
    Scope,
    State,
    Totals,
    Usage,
)
from brokers.findings.finding import Finding
from brokers.findings.models import DetectorRecord
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.problems.links import get_problem_url
from dashboard.accounts.models import Role
from tests.problems.support import list_problem_rows
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture
def limited():
    broker = make_broker()
    append_snapshot(broker, {Kind.VHOST: [SnapshotObject("", "shop"), SnapshotObject("", "billing")]})
    usages = {
        LimitKey(Scope.VHOST, "shop", Resource.CONNECTIONS): Usage(20, 19),
        LimitKey(Scope.VHOST, "billing", Resource.QUEUES): Usage(30),
        LimitKey(Scope.NODE, "rabbit@a", Resource.CONNECTIONS): Usage(100, 100, is_estimate=True),
    }
    state = msgspec.msgpack.encode(State(totals=[Totals(clock.now_ms(), *[0] * 6)], usages=usages))
    DetectorRecord.objects.update_or_create(broker=broker, detector=DETECTOR_NAME, defaults={"state": state})
    return broker


def test_the_cluster_and_node_pages_show_their_limits(limited):
    client = signed_in(make_user(None, Role.VIEWER))
    cluster = Page.open(client, f"/brokers/{limited.pk}/cluster").text
    assert cluster.index("100 of 100") < cluster.index("19 of 20") < cluster.index("Unknown of 30")
    node = Page.open(client, f"/brokers/{limited.pk}/cluster/node", name="rabbit@a").text
    assert "connection_max (estimated)" in node
    assert "19 of 20" not in node


def test_a_member_of_one_vhost_sees_only_its_limits(limited):
    client = signed_in(make_user(None, (Role.VIEWER, limited, "shop")))
    [limit] = client.get(f"/api/v1/brokers/{limited.pk}/limits").json()["limits"]
    assert (limit["name"], limit["setting"], limit["used"], limit["limit"]) == ("shop", "max-connections", 19, 20)
    assert "19 of 20" in Page.open(client, f"/brokers/{limited.pk}", vhost="shop").text
    assert "max-queues" not in client.get(f"/brokers/{limited.pk}?vhost=billing").text


def test_a_full_limit_without_a_problem_is_not_highlighted(limited):
    html = signed_in(make_user(None, Role.VIEWER)).get(f"/brokers/{limited.pk}/cluster").text
    assert "100 of 100" in html
    assert "bar-v--critical" not in html


@pytest.mark.gate
@pytest.mark.parametrize("is_down", [False, True])
def test_nothing_looks_current_while_the_broker_is_down(limited, is_down):
    place = {"kind": "vhost", "vhost": "shop", "name": "shop"}
    finding = Finding(**place, code="queue_limit", severity=Severity.WARNING, title="Full", links=(("Repair…", "/"),))
    store_findings(limited, DETECTOR_NAME, finding)
    PollState.objects.update(failures=5 * is_down)
    client = signed_in(make_user(None, Role.OPERATOR))
    text = Page.open(client, get_problem_url(finding.get_identity(limited.pk))).text
    assert ("No current data." in text) == is_down
    assert ("Repair…" in text) != is_down
    assert ("19 of 20" in Page.open(client, f"/brokers/{limited.pk}/cluster").text) != is_down


def test_limits_are_outdated_while_only_a_fallback_node_responds(clock, limited, monkeypatch):
    finding = Finding(
        kind="vhost", vhost="shop", name="shop", code="queue_limit", severity=Severity.WARNING, title="Full"
    )
    store_findings(limited, DETECTOR_NAME, finding)
    clock.advance(240)
    append_snapshot(limited, {Kind.VHOST: [SnapshotObject("", "shop")]}, at_ms=clock.now_ms)
    monkeypatch.setattr("dashboard.problems.queries.rows.get_unreachable_status", lambda _: object())
    assert [row.detail for row in list_problem_rows()] == ["No current data."]
    limits = signed_in(make_user(None, Role.VIEWER)).get(f"/api/v1/brokers/{limited.pk}/limits").json()["limits"]
    assert {one["used"] for one in limits} == {None}
