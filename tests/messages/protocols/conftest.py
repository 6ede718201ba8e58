"""A vhost with applications of both protocols."""

from collections import Counter
from contextlib import closing

import pytest

from brokers.messages.ledger.ledger import iter_logged_messages
from brokers.messages.ledger.spec import Target
from brokers.registry.stored_details import load_queue_details
from tests.messages.auto_scans.site import poll_now
from tests.support.messages.amqp10 import Amqp10App, is_added, split_delivery
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.waiting import scale_timeout, wait_until


class MixedShop(Shop):
    def __init__(self, server, vhost, kind):
        super().__init__(server, vhost, kind)
        self.app = Amqp10App(server, vhost)
        self.row = register_test_broker(server)

    def declare(self, name, **arguments):
        route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": self.kind, **route, **arguments})

    def show_consumers(self, **protocols):
        """Let a poll see these queues' consumers, which then stop."""
        app = Amqp10App(self.broker, self.vhost)
        with closing(app), self.connection.channel() as channel:
            for queue, names in protocols.items():
                if "1.0" in names:
                    app.subscribe(queue)
                if "0-9-1" in names:
                    channel.basic_consume(queue, lambda *_: None)

            def are_seen():
                poll_now(self.row.pk)
                details = (load_queue_details(self.row.pk, self.vhost, [queue]) for queue in protocols)
                return [found and found[0].consumer_protocols for found in details] == list(protocols.values())

            wait_until(are_seen, 60, "a poll has seen the consumers")

    def receive(self, protocol, queue, count, *, reject=False):
        """Return what a handler gets, without what RabbitMQ and Warren add."""
        if protocol == "1.0":
            return [split_delivery(payload) for payload in self.app.receive(queue, count, reject=reject)]
        found = []
        with self.connection.channel() as channel:
            channel.basic_qos(prefetch_count=count)
            for method, properties, body in channel.consume(queue, inactivity_timeout=scale_timeout(30)):
                assert method, f"{queue} delivered {len(found)} of {count} messages."
                headers = {name: value for name, value in (properties.headers or {}).items() if not is_added(name)}
                found.append((vars(properties) | {"headers": headers}, body))
                if len(found) == count:
                    break
            if reject:
                channel.basic_nack(0, multiple=True, requeue=False)
            else:
                channel.basic_ack(0, multiple=True)
        return found

    def run(self, queue="dead", **options):
        if "kind" not in options:
            options.setdefault("target", Target("own_queue"))
        job = replay(self.row, self.vhost, queue, **options)
        notes = Counter(line.entry.note for line in iter_logged_messages(job.pk) if line.entry.note)
        assert (job.state, notes) == ("done", {}), job.detail
        return job

    def close(self):
        self.app.close()
        super().close()


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, transactional_db):
    if broker.release < (4,):
        pytest.skip("AMQP 1.0 is built in from RabbitMQ 4.0 on.")
    vhost = broker.make_vhost()
    with closing(MixedShop(broker, vhost, request.param)) as made:
        yield made
    broker.delete_vhost(vhost)
