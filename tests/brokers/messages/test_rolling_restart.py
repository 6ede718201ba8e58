"""A paced replay through a load balancer, while each of three nodes restarts."""

from collections import Counter
from dataclasses import replace

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.ledger import ledger
from brokers.messages.ledger.spec import Target
from brokers.messages.store.safety_copies import get_safety_copies
from tests.brokers.messages.test_replay_failures import running, wait_for_job
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.servers.balancer import run_balancer

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.faults, pytest.mark.timeout(900)]

BODIES = [b"%d" % number for number in range(600)]
TO_WORK = Target("queue", queue="work")


def fill(shop):
    for body in BODIES:
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2, message_id=body.decode()))


@pytest.mark.parametrize("kind", ["quorum", "classic"])
def test_messages_equal_to_an_earlier_job_arrive_once_and_leave_few_copies(tmp_path, request, kind):
    local_cluster = LocalCluster(tmp_path / "cluster", "4.3")
    request.addfinalizer(local_cluster.stop)
    cluster = local_cluster.start(3, prometheus=False)
    shop = Shop(cluster, cluster.make_vhost(), kind)
    with run_balancer(local_cluster.nodes) as (amqp_port, management_port):
        broker = register_test_broker(replace(cluster, management=f"http://127.0.0.1:{management_port}"))
        broker.amqp_urls = f"amqp://127.0.0.1:{amqp_port}"
        broker.save()
        fill(shop)
        replay(broker, shop.vhost, target=TO_WORK)
        assert shop.bodies("work") == BODIES
        fill(shop)
        shop.close()

        job = enqueue_replay(broker, shop.vhost, target=TO_WORK, rate=3)
        with running(job):
            for node in (1, 2, 3):
                job.refresh_from_db()
                wait_for_job(job, lambda found: found.counts.get("sent", 0) > job.counts.get("sent", 0) + 15)
                local_cluster.kill(node, grace_s=60)
                local_cluster.restart(node)
            counts = wait_for_job(job, lambda found: not found.is_live, 300).counts
    delivered = Counter(Shop(cluster, shop.vhost, kind).bodies("work"))
    print(counts, len(delivered))  # noqa: T201 - the release log records the result
    repeated = [line for line in ledger.iter_logged_messages(job.pk) if delivered[line.entry.message_id] > 1]
    assert set(delivered.values()) == {1}, f"{repeated} {Job.objects.get(pk=job.pk).progress}"
    # A message that was on its way when its node stopped waits for the user's decision.
    assert len(BODIES) - len(delivered) <= counts["in_doubt"] <= 6
    assert get_safety_copies().count() <= 30
