"""Peeks and replays on three nodes, while the node that Warren uses is killed."""

from collections import Counter
from dataclasses import replace

import pika
import pytest

from brokers.core.clock import now_ms
from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.jobs.replay import run
from brokers.messages.ledger.spec import MessageSelection, ReplaySpec, Target
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.queues.facts import fetch_queue_record
from brokers.messages.reading.queues.unacked import HOW_TO_FREE
from brokers.messages.sending.loop import target_gate
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.errors import BrokerError
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from brokers.registry.unreachable_address import UnreachableAddress, save_unreachable_status
from tests.brokers.messages.test_replay_failures import running, wait_for_job
from tests.support.messages.dead_letters import enqueue_replay, register_test_broker, replay
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.faults, pytest.mark.timeout(400)]

# Name, type and messages. All are declared through node 2, so they live there or have their leader there.
QUEUES = [
    ("peeked", "quorum", 2500),
    ("dead", "quorum", 300),
    ("work", "quorum", 0),
    ("classic-source", "classic", 5),
    ("small", "quorum", 5),
    ("classic-target", "classic", 0),
]


def declare_queues(node, vhost):
    with node.connect(vhost) as connection:
        channel = connection.channel()
        for name, kind, count in QUEUES:
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
            channel.tx_select()
            for number in range(count):
                properties = pika.BasicProperties(delivery_mode=2, message_id=f"{name}-{number}")
                channel.basic_publish("", name, properties.message_id.encode(), properties)
            channel.tx_commit()


def is_listening(cluster, node):
    return any(listener["port"] == node.amqp_port for listener in cluster.api("GET", "overview")["listeners"])


def waits_for(text):
    return lambda job: text in job.progress.get("waits_for", "")


def test_peeks_and_replays_survive_a_node_failure(local_cluster, monkeypatch):
    # On a busy machine, a node can take longer to start than a replay waits for its target.
    monkeypatch.setattr(target_gate, "DOWN_AT_MOST_S", scale_timeout(target_gate.DOWN_AT_MOST_S))
    monkeypatch.setattr(run, "_LONGEST_REST_S", 1.0)
    cluster = local_cluster.start(3, prometheus=False)
    vhost, second = cluster.make_vhost(), local_cluster.nodes[1]
    doomed = replace(cluster, amqp=second.amqp, management=second.management)
    declare_queues(doomed, vhost)
    row, to_work = register_test_broker(doomed), Target("queue", queue="work")
    channel = cluster.connect(vhost).channel()

    def ready(queue):
        return channel.queue_declare(queue, passive=True).method.message_count

    def kill_near_the_end(message):
        if message.position == 2400:
            local_cluster.kill(2)

    job = enqueue_replay(row, vhost, target=to_work, rate=40, first=250)
    with running(job) as done:
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 20)
        with pytest.raises(BrokerError):
            peeking.peek_queue(row, vhost, "peeked", 2500, each=kill_near_the_end)
        wait_for_job(job, lambda found: found.progress.get("waits_for"))
        # Polling records this when it switches to another node.
        save_unreachable_status(
            Broker.objects.get(pk=row.pk), UnreachableAddress(now_ms(), "It is down.", url=cluster.management)
        )
    wait_until(lambda: ready("peeked") == 2500, 30, "the peek's messages are ready again")
    (ended,) = done
    assert (ended.state, ended.counts["sent"] + ended.counts["in_doubt"]) == ("done", 250), ended.detail

    row.refresh_from_db()
    to_classic = Target("queue", queue="classic-target")
    forecast = dry_run_replay(row, ReplaySpec(vhost, "small", target=to_classic))
    assert not forecast.go
    assert [(stay.count, stay.reason) for stay in forecast.stay] == [
        (5, "Queue classic-target is down or still starting.")
    ]
    from_down, to_down = (
        enqueue_replay(row, vhost, "classic-source", target=to_work),
        enqueue_replay(row, vhost, "small", target=to_classic),
    )
    with running(from_down) as first, running(to_down) as other:
        wait_for_job(from_down, waits_for("classic-source is not running"))
        wait_for_job(to_down, waits_for("classic-target is down"))
        local_cluster.restart(2)
    for job in (*first, *other):
        assert (job.state, job.counts["sent"]) == ("done", 5), (job.detail, job.counts)
    # Only the first source is a classic queue.
    assert [job.counts.get("possible_loss") for job in first + other] == [1, None]
    assert ready("classic-target") == 5
    arrived = Counter(channel.basic_get("work", auto_ack=True)[2] for _ in range(ready("work")))
    assert max(arrived.values()) == 1
    assert len(arrived) >= ended.counts["sent"] + 5


def test_node_failure_while_a_consumer_is_canceled_interrupts_the_replay(local_cluster, monkeypatch):
    monkeypatch.setattr(run, "_LONGEST_REST_S", 1.0)
    cluster = local_cluster.start(3, prometheus=False)
    vhost, nodes = cluster.make_vhost(), local_cluster.nodes
    wait_until(lambda: is_listening(cluster, nodes[2]), 60, "node 3 accepts connections")
    # The leader is on node 3, because the remedy restarts it and node 1 can't be restarted.
    with replace(cluster, amqp=nodes[2].amqp).connect(vhost) as connection:
        channel = connection.channel()
        for name in ("dead", "work"):
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
        channel.tx_select()
        bodies = [b"%s %d" % (b"odd" if number % 2 else b"even", number) for number in range(300)]
        for body in bodies:
            channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2, message_id=body.decode()))
        channel.tx_commit()
    channel, cancel, sent_at_cancel = cluster.connect(vhost).channel(), Channel.cancel_consumer, []

    def ready(queue):
        return channel.queue_declare(queue, passive=True).method.message_count

    def cancel_and_kill(self, tag):
        cancel(self, tag)
        # The consumer is canceled for a round trip every second, to send its acks.
        sent_at_cancel.append(ready("work"))
        if sent_at_cancel[-1] == 150 and sent_at_cancel.count(150) == 1:
            local_cluster.kill(2)

    monkeypatch.setattr(Channel, "cancel_consumer", cancel_and_kill)
    row = services.add_broker(
        BrokerInput(
            name="shop",
            management_url=cluster.management,
            username=cluster.username,
            password=cluster.password,
            amqp_urls=[f"amqp://127.0.0.1:{node.amqp_port}" for node in (nodes[1], nodes[0])],
        )
    )
    wait_until(lambda: fetch_queue_record(row, vhost, "dead").messages_ready == 300, 30, "the queue has statistics")
    to_work = Target("queue", queue="work")
    job = replay(row, vhost, target=to_work, rate=20, select=MessageSelection(text="odd"))
    assert sent_at_cancel[0] < 150 == sent_at_cancel[-1]
    assert (job.state, HOW_TO_FREE in job.detail, ready("dead")) == ("failed", True, 0), job.detail

    local_cluster.restart(2)
    wait_until(lambda: is_listening(cluster, nodes[1]), 60, "node 2 accepts connections")
    assert fetch_queue_record(row, vhost, "dead").leader == nodes[2].node
    local_cluster.kill(3)
    local_cluster.restart(3)
    channel = cluster.connect(vhost).channel()
    wait_until(lambda: ready("dead") >= 150, 60, "the stuck messages are ready again")
    assert replay(row, vhost, target=to_work).state == "done"
    arrived = [channel.basic_get("work", auto_ack=True)[2] for _ in range(ready("work"))]
    assert (sorted(arrived), ready("dead")) == (sorted(bodies), 0)
