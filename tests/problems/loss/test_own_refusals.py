"""A publish through Warren that a full queue refused, and that Warren reported, is no loss."""

import time
from contextlib import closing

import pytest
from pika.exceptions import NackError

from brokers.findings.current import get_current_findings
from brokers.messages.ledger.spec import Target
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.traffic.lag_run import read_definitions, run_poll_now
from tests.support.warren.detectors import detect_problems

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow, pytest.mark.timeout(240)]

_LIMIT = {"x-queue-type": "classic", "x-max-length": 5, "x-overflow": "reject-publish"}


def watch_losses(row, seconds: int) -> set[str]:
    """Poll every five seconds, and return the queues that were reported as losing messages at any time."""
    names = set()
    for _ in range(seconds // 5):
        time.sleep(5)
        run_poll_now(row.pk)
        detect_problems(row)
        names |= {one.name for one in get_current_findings(row.pk).findings if one.code == "losing_messages"}
    return names


def test_only_an_applications_refused_publish_is_a_loss(broker, vhost) -> None:
    row, api = register_test_broker(broker, "shop"), make_api_client(make_user("root", Role.ADMINISTRATOR))
    with closing(Shop(broker, vhost)) as shop:
        for name in ("direct", "routed", "gateway", "replayed", "both", "app"):
            shop.channel.queue_declare(name, durable=True, arguments=_LIMIT)
            shop.channel.queue_bind(name, "orders", name)
            for _ in range(5):
                shop.channel.basic_publish("", name, b"")
        shop.dead_letter([b"failed"] * 3)
        run_poll_now(row.pk)
        read_definitions(row.pk)
        assert watch_losses(row, 25) == set()

        for exchange, key in (("amq.default", "direct"), ("orders", "routed"), ("orders", "both")):
            body = {"key": key, "messages": [{"body": "test"}] * 2}
            assert api.call("POST", f"/brokers/{row.pk}/exchanges/{vhost}/{exchange}/publish", body).json()["refused"]
        response = api.client.post(
            f"/rabbitmq/shop/api/exchanges/{vhost}/orders/publish",
            {"routing_key": "gateway", "payload": "test", "payload_encoding": "string", "properties": {}},
            "application/json",
            headers={"Authorization": f"Bearer {api.token}"},
        )
        assert response.status_code == 400
        assert replay(row, vhost, target=Target("queue", queue="replayed")).counts["unroutable"] == 3
        for name in ("both", "app"):
            with pytest.raises(NackError):
                shop.channel.basic_publish("orders", name, b"")
        assert watch_losses(row, 40) == {"both", "app"}
