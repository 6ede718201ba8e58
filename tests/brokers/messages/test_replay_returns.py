"""Tests that a message that is returned or fails again is never mistaken for another one."""

import pika
import pytest

from brokers.jobs.services import resume_job
from brokers.messages.ledger.spec import Target
from tests.support.messages.dead_letters import Shop, register_test_broker, replay, run_job_inline

pytestmark = pytest.mark.django_db(transaction=True)


def test_copies_with_one_replay_key_stay_if_their_queue_is_gone(broker, vhost):
    shop = Shop(broker, vhost)
    channel = shop.channel
    registered = register_test_broker(broker)
    shop.dead_letter([b"%d" % number for number in range(10)], lambda _: pika.BasicProperties(delivery_mode=2))
    to_dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    channel.queue_declare("mail", durable=True, arguments=to_dead)
    channel.queue_bind("mail", "orders", "#")
    replay(registered, vhost)
    for count, queue in enumerate(["work", "mail"] * 10, 1):
        channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=False)
        shop.wait("dead", count)
    channel.queue_delete("mail")

    job = replay(registered, vhost, target=Target("own_queue"))

    assert (job.counts["sent"], job.counts["unroutable"]) == (10, 10)
    assert [properties.headers["x-death"][0]["queue"] for _, properties, _ in shop.take("dead")] == ["mail"] * 10
    assert len(shop.take("work")) == 10
    shop.close()


@pytest.mark.slow
def test_resumed_replay_skips_its_own_repeated_failure(broker, vhost):
    shop = Shop(broker, vhost)
    shop.dead_letter([b"first", b"second"])
    job = replay(register_test_broker(broker), vhost, canary=1)
    # Put the unsent message behind the repeated failure, as a quorum queue can after a crash.
    [(_, properties, body)] = shop.take("dead")
    shop.channel.basic_reject(shop.channel.basic_get("work")[0].delivery_tag, requeue=False)
    shop.wait("dead", 1)
    shop.channel.basic_publish("", "dead", body, properties)

    resume_job(job.pk)

    assert run_job_inline(job).counts["sent"] == 2
    assert (shop.bodies("work"), shop.bodies("dead")) == ([b"second"], [b"first"])
    shop.close()
