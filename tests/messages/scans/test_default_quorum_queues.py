"""A default quorum dead-letter queue behind a default quorum queue can be scanned on every version."""

from collections.abc import Iterator
from itertools import islice

import pytest

from tests.support.messages.archive import get_visible_rows, read_body
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.scans import scan_queue
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]
COUNT = 40


@pytest.fixture
def shop(broker: TestBroker, vhost: str) -> Iterator[Shop]:
    shop = Shop(broker, vhost, "quorum")
    yield shop
    shop.close()


def fail_delivery(shop: Shop, queue: str, *, rejects: bool = False) -> None:
    """Receive all messages, and then reject them or crash."""
    shop.wait(queue, COUNT)
    with shop.connection.channel() as channel:
        for frame, _, _ in islice(channel.consume(queue, inactivity_timeout=scale_timeout(30)), COUNT):
            if rejects:
                channel.basic_reject(frame.delivery_tag, requeue=False)


@pytest.mark.parametrize("failures", ["reject", "crash reject", "reject crash"])
def test_scans_leave_every_message_in_place(broker: TestBroker, vhost: str, shop: Shop, failures: str) -> None:
    bodies = []
    for failure in failures.split():
        for number in range(COUNT):
            bodies.append(f"{failure} {number}".encode())
            shop.channel.basic_publish("", "work", bodies[-1])
        for _ in range(21 if failure == "crash" else 0):
            fail_delivery(shop, "work")
        # Before 4.0, no default limit ends a crash loop.
        if failure == "reject" or broker.release < (4, 0):
            fail_delivery(shop, "work", rejects=True)
        shop.wait("dead", len(bodies))
    registered = register_test_broker(broker)
    for _ in range(2):
        scan = scan_queue(registered, vhost)
        assert (scan.count, scan.archived, scan.limit_reason) == (len(bodies), 0, "")
    assert shop.bodies("dead") == bodies
    assert broker.api("GET", f"policies/{vhost}") == []


def test_scan_loses_nothing_after_the_limit_was_lowered(broker: TestBroker, vhost: str, shop: Shop) -> None:
    """These delivery counts look stale, but are real."""
    bodies = [b"%02d" % number for number in range(COUNT)]
    shop.dead_letter(bodies)
    for _ in range(3):
        fail_delivery(shop, "dead")
    shop.wait("dead", COUNT)
    broker.api("PUT", f"policies/{vhost}/low", {"pattern": "^dead$", "definition": {"delivery-limit": 2}})
    scan = scan_queue(register_test_broker(broker), vhost)
    archived = [read_body(row) for row in get_visible_rows()]
    assert scan.archived == len(archived)
    assert sorted(archived + shop.bodies("dead")) == bodies
