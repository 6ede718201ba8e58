"""Tests for the wording, order and visibility of a broker's problem notices."""

import shlex
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.core.clock import now_ms
from brokers.core.severity import Severity
from brokers.detection.analysis.snapshot import HealthAnalysis
from brokers.detection.detector import Context
from brokers.detection.registry import get_detectors
from brokers.findings.finding import Finding
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.fetching.capability_cache import describe_disabled_plugin
from brokers.polling.models import PollState
from brokers.polling.state import Condition
from brokers.problems.missing_data import find_missing_data
from brokers.rabbitmq.errors import build_grant_command
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress
from brokers.status.nodes import FIGURES, NodeHealth
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.problems.queries.summary import describe_empty_problem_list
from tests.support.builders import EVERYTHING, SnapshotObject, append_snapshot, make_broker

pytestmark = pytest.mark.django_db

GIB = 1024**3
HOSTILE = "<script>alert(1)</script>'\"/%\u202e\n"


def make_node(**figures: object) -> NodeHealth:
    """Return a healthy node's metrics with the given overrides."""
    healthy: dict[str, object] = {
        "slot": 0,
        "name": "rabbit@rabbit-1",
        "running": 1.0,
        "memory_used": 1.0 * GIB,
        "memory_limit": 6.0 * GIB,
        "disk_free": 30.0 * GIB,
        "disk_limit": 2.0 * GIB,
        "fd_used": 100.0,
        "fd_limit": 1000.0,
        "processes_used": 400.0,
        "processes_limit": 1_000_000.0,
        "memory_alarm": 0.0,
        "disk_alarm": 0.0,
    }
    return NodeHealth(**{**healthy, **figures})  # type: ignore[arg-type]


def make_broker_facts(**facts: object) -> VisibleBrokerState:
    """Return the facts of a healthy, live broker with the given overrides."""
    quiet: dict[str, object] = {
        "id": 3,
        "name": "shop",
        "condition": Condition.LIVE,
        "at_ms": 1_000_000,
        "nodes": (make_node(),),
    }
    return VisibleBrokerState(**{**quiet, **facts})  # type: ignore[arg-type]


def store_nodes(*nodes: NodeHealth, closed: str = "", broker: Broker | None = None) -> Broker:
    """Store and check a poll. Warren can't read the vhost `closed`."""
    broker = broker or make_broker("shop", username="warren")
    rows = [
        SnapshotObject(
            "", node.name, {name: getattr(node, name) for name in FIGURES}, NodeDetail(partitions=node.partitions)
        )
        for node in nodes
    ]
    vhost = SnapshotObject("", closed or "mine", {"ready": 0}, VhostDetail(readable=not closed))
    append_snapshot(broker, {Kind.NODE: rows, Kind.VHOST: [vhost]}, cadence_ms=600_000)
    return broker


def list_notices(broker: Broker, *, vhost: str = "") -> list[Finding]:
    """Return what an administrator sees, or else a viewer of `vhost`."""
    rights = Rights(scopes=frozenset({Scope(Role.VIEWER, broker.pk, vhost)})) if vhost else EVERYTHING
    return [problem.finding for problem in list_open_problems(rights, broker.pk, None, now_ms()).all]


def list_fault_codes(broker: Broker) -> list[str]:
    return [need.code for need in list_notices(broker)]


def test_healthy_broker_has_no_problems() -> None:
    assert list_notices(store_nodes(make_node())) == []


@pytest.mark.parametrize(
    ("all_facts", "said"),
    [
        ([make_broker_facts()], "All nodes are running, with no alarms."),
        (
            [make_broker_facts(), make_broker_facts(sees_all_vhosts=False, nodes=())],
            "This covers the vhosts that you can see.",
        ),
        ([make_broker_facts(), make_broker_facts(name="mail", condition=Condition.PAUSED)], "mail is paused."),
        (
            [make_broker_facts(nodes=(make_node(memory_alarm=float("nan")),))],
            "Some nodes are not reporting their state or alarms.",
        ),
        ([make_broker_facts(nodes=())], "Some nodes are not reporting their state or alarms."),
        (
            [make_broker_facts(condition=Condition.NEW, nodes=(), at_ms=None)],
            "shop is being polled for the first time.",
        ),
    ],
)
def test_summary_of_an_empty_problem_list_is_accurate(all_facts: list[VisibleBrokerState], said: str) -> None:
    assert describe_empty_problem_list(all_facts) == said


def test_notice_explains_why_a_broker_is_unreachable() -> None:
    [need] = find_missing_data(
        make_broker_facts(
            condition=Condition.UNREACHABLE,
            failing_since_ms=900_000,
            failures=4,
            reason_detail="Connection refused on 10.4.0.12:15672.",
            remedy="Start the broker or correct the address.",
        )
    )
    assert need.severity is Severity.CRITICAL
    assert need.since_ms == 900_000
    assert "Connection refused on 10.4.0.12:15672." in need.detail
    assert "correct the address" in need.detail


def test_stale_metrics_of_unreachable_broker_are_ignored() -> None:
    broker = store_nodes(make_node(memory_alarm=1.0, running=0.0))
    PollState.objects.update(failures=3)
    assert list_fault_codes(broker) == ["unreachable"]


def test_paused_broker_has_no_notices() -> None:
    broker = store_nodes(make_node(disk_alarm=1.0))
    Broker.objects.update(paused=True)
    assert list_notices(broker) == []


@pytest.mark.parametrize(
    ("figures", "key", "severity"),
    [
        ({"memory_alarm": 1.0}, "memory", Severity.CRITICAL),
        ({"disk_alarm": 1.0}, "disk", Severity.CRITICAL),
        ({"running": 0.0}, "node_down", Severity.CRITICAL),
        ({"partitions": ("rabbit@rabbit-2",)}, "partition", Severity.CRITICAL),
        ({"memory_used": 5.0 * GIB}, "memory", Severity.WARNING),
        ({"disk_free": 2.5 * GIB}, "disk", Severity.WARNING),
        ({"fd_used": 850.0}, "file_descriptors", Severity.WARNING),
        ({"fd_used": 990.0}, "file_descriptors", Severity.CRITICAL),
        ({"processes_used": 960_000.0}, "processes", Severity.CRITICAL),
    ],
)
def test_each_node_problem_gets_a_notice(figures: dict[str, object], key: str, severity: Severity) -> None:
    [need] = list_notices(store_nodes(make_node(**figures)))
    assert (need.get_identity(0).code, need.severity) == (key, severity)
    assert need.detail.endswith(".")


def test_unknown_metrics_are_not_problems() -> None:
    assert list_notices(store_nodes(NodeHealth(slot=0, name="rabbit@rabbit-1"))) == []


def test_alarm_notice_shows_the_start_time() -> None:
    broker = make_broker()
    broker.events.create(kind="memory_alarm", node="rabbit@rabbit-1", at_ms=777, severity="critical")
    store_nodes(make_node(memory_alarm=1.0), broker=broker)
    assert list_notices(broker)[0].since_ms == 777


def test_notice_explains_how_to_grant_access_to_a_vhost() -> None:
    broker = store_nodes(make_node(), closed=HOSTILE)
    [need] = list_notices(broker)
    assert need.command == build_grant_command(HOSTILE, "warren")


def test_restricted_user_sees_no_command_or_username() -> None:
    [need] = list_notices(store_nodes(make_node(), closed="mine"), vhost="mine")
    assert need.command == ""
    assert "warren" not in (need.detail + need.title)


# Control characters use bash's $'…' quoting, which shlex can't parse.
WRITTEN = st.text(st.characters(exclude_categories=("Cc", "Cs"), exclude_characters="\u2028\u2029"), min_size=1)


@given(WRITTEN, WRITTEN)
def test_names_in_suggested_commands_are_shell_quoted(vhost: str, user: str) -> None:
    assert shlex.split(build_grant_command(vhost, user))[3:] == [vhost, user, "", "", ""]


figures = st.one_of(st.just(float("nan")), st.integers(0, 2**50).map(float))


@given(
    st.lists(
        st.builds(
            NodeHealth,
            slot=st.integers(0, 5),
            name=WRITTEN,
            running=st.sampled_from([0.0, 1.0, float("nan")]),
            memory_used=figures,
            memory_limit=figures,
            disk_free=figures,
            disk_limit=figures,
            fd_used=figures,
            fd_limit=figures,
            processes_used=figures,
            processes_limit=figures,
            memory_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            disk_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            partitions=st.lists(st.text(), max_size=2).map(tuple),
        ),
        max_size=4,
        unique_by=lambda made: made.name,
    ),
)
def test_node_findings_are_unique_and_readable(nodes: list[NodeHealth]) -> None:
    context = Context(Broker(pk=1), LatestSnapshot.without_metrics(1, 0), 0)
    detectors = [get_detectors()[name] for name in ("node_down", "partition", "memory", "disk", "node_limits")]
    with patch("brokers.detection.analysis.findings.analyze_snapshot", return_value=HealthAnalysis(nodes=tuple(nodes))):
        found = [finding for detector in detectors for finding in detector.detect(context).findings]
    assert len({need.get_identity(1) for need in found}) == len(found)
    assert all(need.title and "nan" not in need.detail for need in found)


def test_restricted_user_sees_the_notice_about_blocked_publishers() -> None:
    (found,) = list_notices(store_nodes(make_node(memory_alarm=1.0)), vhost="mine")
    assert (found.severity, found.title) == (Severity.CRITICAL, "Publishers blocked")


AWAY = UnreachableAddress(
    5000, "rabbit-1:15672 refuses connections.", "rabbit@rabbit-1", "http://rabbit-2:15672", "rabbit@rabbit-2"
)


def test_notice_names_the_node_used_as_a_fallback() -> None:
    broker = store_nodes(make_node(), broker=make_broker(away=msgspec.to_builtins(AWAY)))
    (found,) = list_notices(broker)
    assert (found.severity, found.since_ms) == (Severity.CRITICAL, 5000)
    assert found.title == "Management URL unreachable"
    assert found.detail.endswith("Warren is using rabbit@rabbit-2 at rabbit-2:15672 as a fallback.")
    # A down node gets one notice, not two.
    assert list_fault_codes(store_nodes(make_node(running=0.0), broker=broker)) == ["node_down"]


def test_notice_explains_how_to_enable_a_plugin() -> None:
    reason = describe_disabled_plugin("rabbit@rabbit-1", "http://rabbit-1:15672")
    with patch("brokers.detection.detectors.metric_access.explain_unusable_prometheus", return_value=f"{reason}."):
        (found,) = list_notices(store_nodes(make_node()))
    assert (found.severity, found.command) == (Severity.NOTICE, "rabbitmq-plugins enable rabbitmq_prometheus")
    assert found.detail.endswith("disabled on rabbit@rabbit-1. On every node, run:")
