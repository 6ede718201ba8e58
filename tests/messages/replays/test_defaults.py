"""A replay with no options has the same effect at the handler, whichever interface starts it."""

from pprint import pformat

import msgspec
import pytest

from brokers.messages.ledger.spec import parse_replay_spec
from dashboard.integrations.cli import client
from tests.messages.replays.interfaces import Interfaces
from tests.support.messages.consumers import is_consumer_listed, run_consumer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BODIES = [b"%d" % number for number in range(50)]
OTHER_SUBSCRIBERS = {"shipping": "order.*", "audit": "#"}


class Handler:
    """Rejects everything while it is broken, and otherwise dispatches by routing key."""

    def __init__(self):
        self.is_broken = True
        self.deliveries = []

    def __call__(self, channel, method, _properties, body):
        if self.is_broken:
            channel.basic_reject(method.delivery_tag, requeue=False)
            return
        self.deliveries.append((method.routing_key, body))
        channel.basic_ack(method.delivery_tag)

    def count_handled(self):
        return len({body for key, body in self.deliveries if key == "order.created"})


def fail_and_replay(shop, handler, replay):
    """Fail the messages in one of three subscribers, and replay them. Return the job and its effect."""
    handler.is_broken = True
    handler.deliveries.clear()
    for body in BODIES:
        shop.channel.basic_publish("orders", "order.created", body)
    shop.wait("dead", len(BODIES))
    for queue in OTHER_SUBSCRIBERS:
        shop.channel.queue_purge(queue)

    handler.is_broken = False
    job = replay()
    wait_until(lambda: len(handler.deliveries) >= len(BODIES), 10, f"{replay.__name__} delivers", lambda: job.detail)
    depths = {queue: shop.count(queue) for queue in ("work", "dead", *OTHER_SUBSCRIBERS)}
    return job, {"deliveries": len(handler.deliveries), "handled": handler.count_handled(), **depths}


def get_effective_parameters(job):
    spec = parse_replay_spec(job.params)
    # After a preview, `first` is the confirmed count.
    return msgspec.structs.replace(spec, token="", first=spec.first or len(BODIES))


@pytest.mark.usefixtures("worker")
def test_every_interface_has_the_same_effect(watched_broker, vhost, shop, api, live_server, monkeypatch):
    monkeypatch.setenv("WARREN_URL", live_server.url)
    monkeypatch.setattr(client, "_POLL_S", 0.05)
    for queue, pattern in OTHER_SUBSCRIBERS.items():
        shop.channel.queue_declare(queue, durable=True)
        shop.channel.queue_bind(queue, "orders", pattern)
    interfaces = Interfaces(api, watched_broker, vhost)
    effects = {}
    parameters = {}
    handler = Handler()
    with run_consumer(shop.broker, vhost, "work", handler):
        wait_until(lambda: is_consumer_listed(shop.broker, vhost, "work"), 30, "the consumer is listed")
        for replay in (
            interfaces.replay_by_api,
            interfaces.replay_by_local_command,
            interfaces.replay_by_remote_command,
            interfaces.replay_by_mcp,
            interfaces.replay_in_dialog,
        ):
            job, effects[replay.__name__] = fail_and_replay(shop, handler, replay)
            parameters[replay.__name__] = get_effective_parameters(job)

    expected = {"deliveries": 50, "handled": 50, "work": 0, "dead": 0, "shipping": 0, "audit": 0}
    assert effects == dict.fromkeys(effects, expected), pformat(effects, width=120)
    spec = parameters["replay_by_api"]
    assert parameters == dict.fromkeys(parameters, spec), pformat(parameters)
    assert (spec.pause_on_failures, spec.max_backlog, spec.allow_policy, spec.keeps_undo) == (True, 500, True, True)
