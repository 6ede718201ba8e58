"""Outages and stopped applications join only the problems that they explain."""

import pytest

from brokers.findings.models import Occurrence, Source
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.problems.grouping import assign_incidents
from brokers.problems.problem import Problem, ProblemStatus
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from tests.problems.notifications.scene import build_finding
from tests.problems.support import store_poll
from tests.support.builders import snapshot_queue
from tests.support.warren.notifying import store_occurrence

START_MS = 1_000_000


def build_problem(code, name, after_s=0, **fields):
    finding = build_finding(code, code, name, **fields)
    since_ms = START_MS + 1000 * after_s
    return Problem(finding.get_identity(1), Broker(pk=1), finding, severity=finding.severity, since_ms=since_ms)


def list_incidents(*problems, snapshot=None):
    assign_incidents(snapshot, problems, 10 * START_MS)
    incidents = {one.incident for one in problems if one.incident}
    return sorted([one.fault.name for one in problems if one.incident == incident] for incident in incidents)


def test_outage_includes_neither_loss_nor_configuration():
    outage = build_problem("unreachable", "", kind="broker", vhost="")
    purged = build_problem("purged", "purged", is_loss=True, is_event=True)
    refused = build_problem("permissions.refused_after_change", "app", kind="user")
    refused.source = Source.PERMISSIONS
    assert list_incidents(outage, purged, refused, build_problem("stalled", "pay")) == [["", "pay"]]


def test_stall_joins_the_alarm_that_it_followed():
    memory = [build_problem("memory_alarm", node, 3600, kind="node", vhost="") for node in "bc"]
    disk = build_problem("disk_alarm", "a", kind="node", vhost="")
    assert list_incidents(disk, *memory, build_problem("stalled", "pay", 3630)) == [["b", "c", "pay"]]


def test_expected_failures_do_not_join_an_old_exception_to_a_new_backlog():
    expiring = build_problem("expiring", "pay")
    expiring.status = ProblemStatus.EXPECTED
    group = build_problem("failure.1", "dead", queues=(("/", "pay"),))
    assert list_incidents(expiring, group, build_problem("stalled", "pay", 7200)) == []


@pytest.mark.gate
@pytest.mark.django_db
def test_application_joins_only_queues_of_one_vhost_that_stopped_together():
    stops = [("a", "first", 0), ("a", "second", 100), ("a", "late", 200), ("b", "staging", 0)]
    detail = QueueDetail(type="classic", last_clients=("billing",))
    broker = store_poll(*(snapshot_queue(vhost, name, detail=detail, ready=5, consumers=0) for vhost, name, _ in stops))
    problems = [build_problem("no_consumer", name, after_s, vhost=vhost) for vhost, name, after_s in stops]
    assert list_incidents(*problems, snapshot=get_latest_snapshot(broker.pk)) == [["first", "second"]]


@pytest.mark.gate
@pytest.mark.django_db
def test_two_stops_of_one_application_keep_their_keys_while_queues_recover():
    starts = {"a": 0, "b": 10, "c": 600, "d": 630, "e": 660}
    detail = QueueDetail(type="classic", last_clients=("billing",))
    broker = store_poll(*(snapshot_queue("/", name, detail=detail, ready=5, consumers=0) for name in starts))
    problems = [build_problem("no_consumer", name, after_s) for name, after_s in starts.items()]
    for one in problems:
        one.fault = one.fault._replace(broker_id=broker.pk)
        store_occurrence(one.fault, started_ms=one.since_ms)

    def list_keys(remaining):
        Occurrence.objects.exclude(name__in=[one.fault.name for one in remaining]).update(ended_ms=5 * START_MS)
        for one in remaining:
            one.incident = None
        list_incidents(*remaining, snapshot=get_latest_snapshot(broker.pk))
        return list(dict.fromkeys(one.incident.key for one in remaining))

    _, second = list_keys(problems)
    assert list_keys(problems[2:]) == list_keys(problems[3:]) == [second]
