"""Topic permissions, which RabbitMQ checks in addition to the read and write permissions."""

import pytest

from brokers.messages.sending.publishing.publisher import PublishStatus, publish_messages
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.amqp.refusals import RefusalTracker
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.registry.services import get_broker_endpoint
from tests.brokers.messages.test_replay_failures import add_broker_with_own_user
from tests.support.messages.dead_letters import Shop, replay


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_restricted_routing_keys_are_predicted_and_reported_as_refusals(any_broker, vhost):
    def check_features():
        *_, step = run_connection_test(get_broker_endpoint(row), total_s=120)
        return {feature.name: feature.missing for feature in step.features if feature.verdict is not CheckStatus.OK}

    shop = Shop(any_broker, vhost)
    shop.dead_letter([b"1", b"2"])
    shop.channel.queue_bind("work", "orders", "#")
    row, user, _ = add_broker_with_own_user(any_broker, vhost)
    assert "topic" not in str(check_features())
    assert shop.count("work") == 0

    any_broker.api("PUT", f"topic-permissions/{vhost}/{user}", {"exchange": "orders", "write": "^ok", "read": "^ok"})
    missing = check_features()
    assert all("topic write" in missing[name] for name in ("Publish", "Replay"))
    assert "topic read" in missing["Queues, exchanges and bindings"]

    job = replay(row, vhost)
    assert (job.state, job.counts.get("in_doubt", 0), shop.count("work")) == ("failed", 0, 0)
    assert "write topic permission" in job.detail
    shop.wait("dead", 2)

    messages = [RawMessage(b"", b"no" if number == 80 else b"ok", body=b"%d" % number) for number in range(1, 101)]
    fates = {outcome.number: outcome.fate for outcome in publish_messages(row, vhost, "orders", messages)}
    arrived = set(map(int, shop.bodies("work")))
    assert fates[80] is PublishStatus.REFUSED
    assert all((number in arrived) == (fates[number] is PublishStatus.ROUTED) for number in range(80, 101))
    assert PublishStatus.REFUSED not in {fates[number] for number in arrived}
    any_broker.delete_user(user)
    shop.close()


def test_only_messages_that_cannot_have_arrived_count_as_refused():
    tracker, pending = RefusalTracker(), [(b"x", b"a"), (b"x", b"b"), (b"", b"a"), (b"x", b"b"), (b"x", b"c")]
    topic = b"ACCESS_REFUSED - write access to topic 'b' in exchange 'x' in vhost '/' refused for user 'u'"
    default = b"ACCESS_REFUSED - access to exchange 'amq.default' in vhost '/' refused for user 'u'"
    assert [tracker.find_first_refused(text, pending) for text in (topic, default, topic[:42], b"")] == [1, 2, 4, 5]
    tracker.record_confirm((b"x", b"b"))
    assert tracker.find_first_refused(topic, pending) == 3
