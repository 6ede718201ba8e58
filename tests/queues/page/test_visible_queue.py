"""When a queue's page waits for RabbitMQ instead of using the last poll."""

from dataclasses import replace
from unittest import mock

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.rights import load_rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues import fetch_queue, visible_queue
from dashboard.common.queues.fetch_queue import FetchedQueue
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue


@pytest.mark.django_db
def test_queue_is_fetched_from_the_broker_only_when_needed() -> None:
    broker, rights = make_broker(), load_rights(make_user("v", Role.VIEWER))
    queue = snapshot_queue("shop", "orders", detail=QueueDetail(type="classic"), ready=0)
    append_snapshot(broker, {Kind.QUEUE: [queue]}, cadence_ms=600_000)
    [facts] = list_broker_states(rights, now_ms())

    def fetches(action: str, vhost: str, outcome: str = "done", failures: int = 0) -> bool:
        AuditEntry.objects.all().delete()
        AuditEntry.objects.create(broker=broker, action=action, vhost=vhost, outcome=outcome)
        known = [replace(facts, version="4.3.0", failures=failures)]
        with (
            mock.patch.object(visible_queue, "list_broker_states", return_value=known),
            mock.patch.object(visible_queue, "fetch_queue", return_value=FetchedQueue()) as fetch,
        ):
            assert visible_queue.find_queue(rights, broker.pk, "shop", "orders", now_ms())
        return fetch.called

    assert fetches("policy.set", "shop")
    assert fetches("queue.delete", "")
    assert fetches("queue.delete", "shop", "failed")
    assert not fetches("letters.look", "shop")
    assert not fetches("queue.delete", "other")
    assert not fetches("queue.delete", "shop", failures=1)


@pytest.mark.django_db
def test_new_policy_is_shown_immediately() -> None:
    broker, rights = make_broker(), load_rights(make_user("v", Role.VIEWER))
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("shop", "orders", ready=0)]}, cadence_ms=600_000)
    entry = AuditEntry.objects.create(broker=broker, action="policy.set", vhost="shop", outcome="done")
    [facts] = list_broker_states(rights, now_ms())
    management = mock.Mock()
    management.fetch_queue.return_value = Queue(vhost="shop", name="orders", type="classic")
    management.list_policies.return_value = [
        Policy(vhost="shop", name="cap", pattern="^o", definition={"max-length": 9})
    ]
    management.list_operator_policies.return_value = []

    with (
        mock.patch.object(visible_queue, "list_broker_states", return_value=[replace(facts, version="4.3.0")]),
        mock.patch.object(fetch_queue, "get_http_clients"),
        mock.patch.object(fetch_queue, "Management", return_value=management),
    ):
        queue = visible_queue.find_queue(rights, broker.pk, "shop", "orders", round(entry.at.timestamp() * 1000))

    assert queue
    assert (queue.detail.policy, queue.detail.effective_policy) == ("cap", {"max-length": 9})
