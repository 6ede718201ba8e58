"""RabbitMQ's own counters distinguish a backlog that was destroyed from one that was consumed."""

import pytest

from brokers.core.clock import now_ms
from brokers.findings.endings import End, find_endings
from tests.support.messages.dead_letters import register_test_broker
from tests.support.traffic.lag_run import poll_for, read_definitions, run_poll_now

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500), pytest.mark.django_db(transaction=True)]

REMOVED = "The backlog of about 300 messages is gone, but Warren didn’t see it delivered. It may have"
EXPECTED = {
    "deleted": "The queue was deleted with about 300 messages.",
    "purged": f"{REMOVED} been purged.",
    "purged_while_stalled": f"{REMOVED} been purged.",
    "expired": f"{REMOVED} expired or been purged.",
    "consumed": "",
    "consumed_between_polls": "",
    "auto_acked_between_polls": "",
    "fetched": "",
}


def consume(channel, queue: str, *, auto_ack: bool = False) -> None:
    for count, (method, _, _) in enumerate(channel.consume(queue, auto_ack=auto_ack), 1):
        if not auto_ack:
            channel.basic_ack(method.delivery_tag)
        if count == 300:
            return


def test_only_destroyed_backlogs_have_an_ending(production_broker, production_vhost):
    brokers = [register_test_broker(production_broker, name) for name in ("prometheus", "management")]
    brokers[1].prometheus_urls = ""
    brokers[1].save()
    ids = [broker.pk for broker in brokers]
    with production_broker.connect(production_vhost) as connection:
        channel = connection.channel()
        for name in EXPECTED:
            channel.queue_declare(name, durable=True, arguments={"x-message-ttl": 55_000} if name == "expired" else {})
            for _ in range(301 if name == "purged_while_stalled" else 300):
                channel.basic_publish("", name, b"x")
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("purged_while_stalled", lambda *_: None)
        for broker_id in ids:
            run_poll_now(broker_id)
            read_definitions(broker_id)
        poll_for(ids, 55)
        channel.queue_delete("deleted")
        channel.queue_purge("purged")
        channel.queue_purge("purged_while_stalled")
        consume(connection.channel(), "consumed")
        with production_broker.connect(production_vhost) as job:
            consume(job.channel(), "consumed_between_polls")
            consume(job.channel(), "auto_acked_between_polls", auto_ack=True)
            fetching = job.channel()
            assert all(fetching.basic_get("fetched", auto_ack=True)[0] for _ in range(300))
        ends = [End("queue", production_vhost, name, now_ms() + 15_000) for name in EXPECTED]
        # An alert without a recovery period is judged as soon as the backlog is gone.
        early = set()
        for _ in range(9):
            poll_for(ids, 5)
            connection.sleep(5)
            early |= {(broker.name, end.name) for broker in brokers for end in find_endings(broker.pk, ends)}
    for broker in brokers:
        assert find_endings(broker.pk, ends)[ends[0]] == "RabbitMQ no longer reports the queue."
        read_definitions(broker.pk)
        endings = find_endings(broker.pk, ends)
        assert {end.name: endings.get(end, "") for end in ends} == EXPECTED, broker.name
    assert [(broker, name) for broker, name in early if not EXPECTED[name]] == []
