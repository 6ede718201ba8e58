"""Findings that are based on usage."""

import pytest

from brokers.access.analysis.all_findings import compute_all_security_findings, merge_usage_findings
from brokers.access.analysis.fixes import build_query_string_for_fix
from brokers.access.analysis.index import PermissionIndex
from brokers.access.usage.models import CoveredPeriod
from brokers.access.usage.operations import UsageSource
from brokers.access.usage.store import ActivityKey
from brokers.core.clock import DAY_MS, now_ms
from brokers.rabbitmq.permissions.model import Definitions, PermissionRow, Queue, User, Vhost, build_access_index
from tests.access.usage.conftest import cover, observe
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def index_of(broker, *rows, queues=()):
    users = tuple(User(name, "management" if name == "human" else "") for name in {row[0] for row in rows})
    permissions, vhosts = tuple(PermissionRow(*row) for row in rows), (Vhost("shop"), Vhost("old"))
    definitions = Definitions(users, vhosts, permissions, queues=tuple(Queue(name, "shop") for name in queues))
    return PermissionIndex(build_access_index(definitions, "4.3.6", "28"), broker=broker)


def findings_of(index):
    return merge_usage_findings(index, compute_all_security_findings(index))


def connection(user, client="", library="pika"):
    return ActivityKey(user, "shop", "connect", name="AMQP 0-9-1", client=client, detail=library)


def test_unused_permissions_are_reported_only_after_enough_observation():
    broker = make_broker()
    rows = [(user, "shop", "^$", "^a$", "^a$") for user in ("idle", "human", "reader", "cron")]
    index = index_of(
        broker, *rows, ("reader", "old", "^a$", "^a$", "^a$"), ("declarer", "shop", "^a$", "^a$", "^$"), queues=["a"]
    )
    observe(broker, connection("reader"), connection("cron"), connection("declarer"))
    observe(
        broker, ActivityKey("reader", "shop", "consume", "queue", "a"), ActivityKey("cron", "shop", "unsampled_channel")
    )

    def found():
        return {
            (one.code, one.user, one.vhost, one.permission, build_query_string_for_fix(index, one).partition("&")[0])
            for one in findings_of(index)
            if one.code not in {"other_queues", "matches_nothing"}
        }

    cover(broker, days=31)
    assert found() == set()
    cover(broker, days=40, sources=[UsageSource.POLLING])
    assert found() == {("unseen_user", "idle", "", "", "")}
    cover(broker, days=80)
    CoveredPeriod.objects.exclude(source=UsageSource.POLLING).update(to_ms=now_ms() - 40 * DAY_MS)
    assert found() == {("unseen_user", "idle", "", "", "")}
    cover(broker, days=40)
    assert found() == {
        ("unused_user", "idle", "", "", "operation=delete_user"),
        ("unused_vhost", "reader", "old", "", "operation=clear_permissions"),
        ("unused_permission", "reader", "shop", "write", "operation=set_permissions"),
        ("unused_permission", "declarer", "shop", "write", ""),
    }


def test_account_used_by_several_applications_is_reported():
    broker = make_broker()
    index = index_of(broker, *((user, "shop", "", "", "") for user in ("one", "shared", "libraries", "migrated")))
    observe(broker, *(connection("one", name) for name in ("orders-api", "orders_worker-*", "consumer:orders", "")))
    observe(broker, connection("shared", "billing"), connection("shared", "mailer"))
    observe(broker, connection("libraries"), connection("libraries", library="amqplib"))
    observe(broker, connection("migrated", "new"))
    observe(broker, connection("migrated", "old"), at_ms=now_ms() - 8 * 86_400_000)
    assert {one.user: one.names for one in findings_of(index)} == {
        "shared": ("billing", "mailer"),
        "libraries": ("amqplib", "pika"),
    }


def test_finding_warns_if_its_fix_would_block_a_used_queue():
    broker = make_broker()
    index = index_of(broker, ("reports", "shop", "", "", "orders"), queues=["orders", "orders.export", "eu-orders"])
    observe(broker, ActivityKey("reports", "shop", "consume", "queue", "orders.export"))
    (finding,) = findings_of(index)
    assert finding.fix == r"^orders(\.|$)"
    assert "cut off" not in finding.says

    observe(broker, ActivityKey("reports", "shop", "consume", "queue", "eu-orders"))
    assert "would cut off access to 'eu-orders'" in findings_of(index)[0].says
