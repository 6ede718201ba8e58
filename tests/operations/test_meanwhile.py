"""Somebody else acts between an operation and its preview or its undoing."""

import pytest

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting import operations
from dashboard.acting.undo import undo
from dashboard.confirmations.contract import UNCHECKED
from tests.support.letters import watched

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_message_that_just_came_is_counted_and_undo_keeps_it(broker, vhost, amqp, kind):
    shop, queue = watched(broker), {"vhost": vhost, "name": "contents"}
    declared = {**queue, "arguments": {"x-queue-type": kind}}
    done = operations.run(by_command(), shop, OPERATIONS["queue.declare"], declared)
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.basic_publish("", "contents", b"a payment")
    assert operations.preview(by_command(), shop, OPERATIONS["queue.delete"], queue).messages == 1
    with pytest.raises(ActRefusedError, match="Up to 1 message will be deleted"):
        undo(by_command(), shop, done.entry_id, UNCHECKED)
    assert channel.basic_get("contents")[2] == b"a payment"


def test_undo_keeps_the_change_of_a_colleague(broker, vhost):
    shop, policy = watched(broker), {"pattern": "^mails$", "definition": {"max-length": 5}}
    done = operations.run(by_command(), shop, OPERATIONS["policy.set"], {"vhost": vhost, "name": "limits", **policy})
    broker.api("PUT", f"policies/{vhost}/limits", {**policy, "definition": {"max-length": 9}})
    with pytest.raises(ActRefusedError, match="Someone has changed limits since"):
        undo(by_command(), shop, done.entry_id)
    assert broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 9}


def test_undo_keeps_an_exchange_that_a_colleague_has_bound(broker, vhost):
    shop = watched(broker)
    done = operations.run(by_command(), shop, OPERATIONS["exchange.declare"], {"vhost": vhost, "name": "dlx"})
    broker.api("POST", f"bindings/{vhost}/e/dlx/e/amq.fanout", {})
    with pytest.raises(ActRefusedError, match="has new bindings"):
        undo(by_command(), shop, done.entry_id)
