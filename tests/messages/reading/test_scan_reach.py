"""The scan prediction, compared with a read on a node with 1 GB of memory."""

import sys

import pika
import pytest

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.models import MemoryReservation
from brokers.messages.reading.peek.peeking import peek_queue
from dashboard.accounts.models import Role
from tests.messages.pages.conftest import register_queue
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.scans import scan_queue
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(500)]


@pytest.mark.parametrize(
    ("kind", "count", "header_size"),
    [("quorum", 45_000, 300), ("classic", 15_000, 300), ("quorum", 12_000, 6000), ("classic", 15_000, 6000)],
)
def test_prediction_is_close_to_the_read(production_broker, production_vhost, kind, count, header_size):
    vhost = production_vhost
    properties = pika.BasicProperties(delivery_mode=2, headers={"x-exception-stacktrace": "x" * header_size})
    with production_broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.queue_declare("dead", durable=True, arguments={"x-queue-type": kind})
        for _ in range(count):
            channel.basic_publish("", "dead", b"x" * 530, properties)

    def has_statistics():
        queue = production_broker.api("GET", f"queues/{vhost}/dead")
        return queue.get("messages_ready") == count and queue.get("message_bytes_ready", 0) >= count * 530

    wait_until(has_statistics, 120, "the statistics are current")
    row = register_test_broker(production_broker)
    register_queue(row, vhost, "dead")
    client = signed_in(make_user("admin", Role.ADMINISTRATOR))
    text = Page.open(client, build_dead_letters_url(row.pk, vhost, "dead")).text
    if kind == "classic":
        # Its statistics leave out the headers, so only a scan reveals their size.
        assert "Large headers" in text
        scan_queue(row, vhost, limit=20)
    plan = client.get(f"/api/v1/brokers/{row.pk}/queues/{vhost}/dead/scan/plan").json()
    assert not MemoryReservation.objects.exists()
    read = peek_queue(row, vhost, "dead", count, each=lambda _: None, is_canceled=lambda: False).count
    sys.stdout.write(f"{kind}, {header_size} B of headers: predicted {plan['predicted']:,}, read {read:,}\n")
    assert (plan["complete"], read < count) == (False, True)
    assert plan["predicted"] == pytest.approx(read, rel=0.2)
    assert "Follow… Move to archive… Peek at about" in text
    assert "reads all" not in text
