"""Findings about access to the queues of other applications."""

import pytest

from brokers.access.analysis.index import restrict_to_vhosts
from brokers.access.usage.models import Observation
from brokers.access.usage.owners import QueueOwners
from brokers.access.usage.store import ActivityKey
from brokers.core import clock
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.permissions import reach
from brokers.registry.details import QueueDetail
from dashboard.access.actions.accepted_risks import accept_risks
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.access.queries.findings_cache import wait_for_findings
from dashboard.accounts.audit import get_command_line_actor
from tests.access.usage.conftest import observe
from tests.access.usage.test_findings import findings_of, index_of
from tests.support.builders import append_snapshot, make_broker, snapshot_queue
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db
QUEUES = ("invoices", "invoices.dlq", "orders", "orders.dlq", "warren.usage.1")
OWN = r"^(invoices([._:/-].*)?|sales([._:/-].*)?|amq\.default)$"
STORE = ("store", "shop", "^orders", "", "^orders")


def build_index(broker, configure, read, write="", queues=QUEUES):
    return index_of(broker, ("billing", "shop", configure, write, read), STORE, queues=queues)


def list_texts(*arguments):
    return [finding.says for finding in findings_of(build_index(*arguments))]


@pytest.fixture
def observed():
    broker = make_broker()
    for user, queue in (("billing", "invoices"), ("store", "orders")):
        observe(broker, ActivityKey(user, "shop", "consume", "queue", queue))
    return broker


def test_confined_applications_have_no_finding(observed):
    assert list_texts(observed, OWN, OWN, OWN) == list_texts(None, OWN, OWN, OWN) == []


@all_cases("configure", [".*", "(.*)", "^[a-z.]+$", r"^(?!amq\.)", "^(invoices|orders)"])
def test_finding_does_not_depend_on_spelling(observed, configure):
    assert list_texts(observed, configure, "^(invoices|orders)$", OWN) == [
        (
            "billing can delete 2 queues and read or purge 1 queue of other applications in shop: orders, orders.dlq. "
            "The user can also publish to any queue through amq.default."
        )
    ]


@all_cases("pattern", [".*", "^(.*)$", r"^[\s\S]+", "a|"])
def test_full_permissions_are_reported_once(observed, pattern):
    (finding,) = findings_of(build_index(observed, pattern, pattern, pattern))
    assert (finding.code, finding.severity) == ("everything", "warning")


def test_cached_findings_follow_new_owners_and_new_queues(observed):
    index = build_index(observed, OWN, "^(invoices|orders|scratch)$")
    (first,) = findings_of(index)
    assert findings_of(index)[0] is first
    observe(observed, ActivityKey("billing", "shop", "consume", "queue", "orders"))
    observe(observed, ActivityKey("store", "shop", "consume", "queue", "scratch"))
    assert findings_of(index) == []
    append_snapshot(observed, {Kind.QUEUE: [snapshot_queue("shop", "scratch", detail=QueueDetail(durable=False))]})
    assert findings_of(index)[0].says.endswith("of another application in shop: scratch.")


def test_finding_outlives_its_usage_data(observed):
    arguments = observed, OWN, "^(invoices|orders)$"
    Observation.objects.update(last_ms=clock.now_ms() - 200 * clock.DAY_MS)
    observe(observed, ActivityKey("billing", "shop", "get", "queue", "orders"))
    assert list_texts(*arguments) == ["billing can read or purge 1 queue of another application in shop: orders."]
    Observation.objects.all().delete()
    assert list_texts(*arguments) == ["billing can read or purge 1 queue in shop whose application is unknown: orders."]
    assert list_texts(observed, "(.*)", OWN) == ["billing can delete every queue in shop."]


def test_former_consumer_is_no_longer_an_owner(observed):
    key = ActivityKey("billing", "shop", "consume", "queue", "orders")
    observe(observed, key, at_ms=clock.now_ms() - 200 * clock.DAY_MS)
    assert list_texts(observed, "", "^orders$") == [
        "billing can read or purge 1 queue of another application in shop: orders."
    ]


def test_non_durable_queues_count_unless_exclusive(observed):
    queues = [
        snapshot_queue("shop", name, detail=QueueDetail(type="classic", durable=False, exclusive=exclusive))
        for name, exclusive in (("orders.tmp1", False), ("orders.tmp2", True))
    ]
    append_snapshot(observed, {Kind.QUEUE: queues})
    assert list_texts(observed, "^orders.tmp", OWN) == [
        "billing can delete 1 queue of another application in shop: orders.tmp1."
    ]


def test_finding_survives_a_timeout(observed, monkeypatch):
    monkeypatch.setattr(reach, "_BASE_LIMIT_S", -1)
    assert list_texts(observed, "^(orders)+", OWN) == [
        "billing may be able to delete 2 queues in shop for which Warren couldn't evaluate the pattern."
    ]


def test_accepted_risk_reopens_for_wider_permissions_but_not_for_new_queues(observed):
    accept_risks(get_command_line_actor(), observed, findings_of(build_index(observed, ".*", OWN)), "Known", 30)
    for index, count in (
        (build_index(observed, ".*", OWN, queues=(*QUEUES, "amq.gen-1")), 0),
        (build_index(observed, ".*", ".*"), 1),
        (build_index(observed, ".*", OWN, OWN), 1),
    ):
        assert len(split_open_and_accepted_findings(observed, findings_of(index))[0]) == count


def test_vhost_operator_sees_full_permissions_without_other_vhosts(observed):
    index = index_of(observed, *(("billing", vhost, ".*", ".*", ".*") for vhost in ("shop", "old")), queues=QUEUES)
    part = restrict_to_vhosts(index, lambda vhost: vhost == "old")
    (finding,) = wait_for_findings(part, 60)
    assert finding.says.startswith("billing can read, purge or delete every queue in old.")
    assert "shop" not in repr(finding)
    accept_risks(get_command_line_actor(), observed, wait_for_findings(index, 60), "Known", 30)
    assert wait_for_findings(part, 60) == []


@all_cases(
    ("queue", "owners"),
    [("orders.audit", "b"), ("orders.dlq", "a"), ("id.1000000001", "a"), ("id.1000000003", ""), ("jobs-smtps", "b")],
)
def test_similar_names_do_not_transfer_ownership(queue, owners):
    seen = [("a", "consume", name) for name in ("orders", "id.1000000001", "jobs-https")]
    seen += [("b", "consume", "id.1000000002"), ("b", "consume", "jobs-smtps")]
    seen += [("b", "declare", "orders.audit"), ("b", "get", "orders.dlq")]
    assert QueueOwners(seen).find_owners(queue) == set(owners)
