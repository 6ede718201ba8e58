"""Warren's own AMQP 1.0 reads cause no false problem, and outlast an alarm and an old target."""

import time

import pytest

from brokers.detection.detectors import disappearances
from brokers.messages.ledger.spec import Target
from brokers.messages.models import load_queue_protocol
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp10.connection import get_companion
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.registry.connections import get_amqp_address
from tests.messages.auto_scans.site import poll_now
from tests.messages.protocols.conftest import MixedShop
from tests.support.messages.amqp10 import NULL, build_message, text
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.own_broker import run_own_broker, run_production_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400), pytest.mark.django_db(transaction=True)]
LOST = build_message("a", properties=[NULL, NULL, NULL, text("ParcelLost")])


def test_replay_is_not_reported_as_a_purge(tmp_path):
    with run_production_broker(tmp_path / "rabbitmq", prometheus=False) as server:
        shop = MixedShop(server, server.make_vhost(), "classic")
        shop.declare("other")
        for queue in ("dead", "other"):
            shop.app.publish([LOST] * 500, "", queue)

        def list_purged_queues():
            shop.connection.sleep(2)
            poll_now(shop.row.pk)
            return [one.name for one in run_detector(disappearances.DETECTOR, shop.row).findings]

        for _ in range(8):
            assert not list_purged_queues()
        shop.run(target=Target("queue", queue="work"))
        # This later purge shows when the detector has judged both queues.
        shop.channel.queue_purge("other")
        wait_until(list_purged_queues, 120, "the purge is reported")
        assert list_purged_queues() == ["other"]


def test_alarm_during_a_comparison_asks_no_question(tmp_path, request):
    cluster = LocalCluster(tmp_path / "cluster", VERSIONS[-1])
    request.addfinalizer(cluster.stop)
    server = cluster.start(1)
    shop = MixedShop(server, server.make_vhost(), "classic")
    shop.dead_letter([b"a", b"b"])
    cluster.ctl("set_vm_memory_high_watermark", "0")
    report = peek_queue(shop.row, shop.vhost, "dead", 10)
    assert (report.count, "blocking publishers" in report.obstacle) == (2, True)
    assert load_queue_protocol(shop.row.pk, shop.vhost, "dead").question == ""
    cluster.ctl("set_vm_memory_high_watermark", "0.6")
    assert shop.run().counts["sent"] == 2


def test_heartbeats_keep_an_idle_connection_open(tmp_path):
    with run_own_broker(VERSIONS[-1], tmp_path / "rabbitmq", config="heartbeat = 2") as server:
        shop = Shop(server, server.make_vhost())
        with connect(get_amqp_address(register_test_broker(server), shop.vhost), "test") as connection:
            receiver = Receiver(get_companion(connection))
            assert receiver.connection.heartbeat_every_s <= 1
            end = time.monotonic() + 10
            while time.monotonic() < end:
                connection.process_events(0.1)
            assert receiver.get(b"dead") is None


@pytest.mark.amqp10
@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_rabbitmq_3_gets_messages_only_after_the_differences_are_accepted(shop, tmp_path):
    shop.app.publish([LOST], "", "dead")
    with run_own_broker("3.10", tmp_path / "rabbitmq") as server:
        old = Shop(server, server.make_vhost())
        target = Target("queue", queue="work", broker_id=register_test_broker(server).pk, vhost=old.vhost)
        assert replay(shop.row, shop.vhost, target=target).counts["held"] == 1
        load_queue_protocol(shop.row.pk, shop.vhost, "dead").save_changes(accepts_differences=True)
        shop.run(target=target)
        [(_, properties, body)] = old.take("work")
        assert (properties.headers["properties.subject"], body) == ("ParcelLost", b"a")
