"""Replays to the source queue on a real broker, where a second queue subscribes to the same messages."""

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.content.models import FailureMapping
from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.sending.preparing.dry_run_report import Duplicates
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.rabbitmq.libraries.samples import BODY, PROPERTIES, RECEIVED, SAMPLES, Sample
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_selections import url
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, replay, run_job_inline
from tests.support.messages.scans import read_messages, scan_queue

pytestmark = pytest.mark.slow
SOURCE = Target("own_queue")


def publish(shop: Shop, sample: Sample) -> None:
    shop.channel.queue_declare("shop.shipping", durable=True)
    shop.channel.queue_bind("shop.shipping", "orders", "#")
    shop.channel.queue_declare(sample.queue, durable=True)
    properties = pika.BasicProperties(headers=sample.headers, **sample.properties)
    shop.channel.basic_publish("", sample.queue, sample.body.encode(), properties)


def open_dialog(broker: Broker, vhost: str, queue: str) -> Dialog:
    return Dialog(client_of(make_user("maya", Role.ADMINISTRATOR)), url(scan_queue(broker, vhost, queue), "replay"))


def assert_original_arrived(shop: Shop) -> None:
    [(_, properties, body)] = shop.take("shop.shipping")
    assert (body.decode(), shop.count("work")) == (BODY, 0)
    assert {
        name: value for name, value in vars(properties).items() if value is not None and name != "headers"
    } == PROPERTIES
    assert {name: value for name, value in properties.headers.items() if not name.startswith("x-warren-")} == RECEIVED


@pytest.mark.parametrize("sample", SAMPLES.values(), ids=SAMPLES)
def test_only_the_source_queue_gets_the_original_message(
    sample: Sample, watched_broker: Broker, vhost: str, shop: Shop
) -> None:
    publish(shop, sample)
    assert "1 message will be sent to queue shop.shipping" in open_dialog(watched_broker, vhost, sample.queue).text
    [way] = dry_run_replay(watched_broker, ReplaySpec(vhost, sample.queue, target=SOURCE)).go
    # The original route is used if it reaches only the source queue.
    assert way.queues == ("shop.shipping",)
    assert replay(watched_broker, vhost, sample.queue, target=SOURCE).counts["sent"] == 1
    assert_original_arrived(shop)


def test_ambiguous_source_is_held_until_the_user_chooses(watched_broker: Broker, vhost: str, shop: Shop) -> None:
    publish(shop, SAMPLES["Spring"]._replace(queue="error"))
    [held] = dry_run_replay(watched_broker, ReplaySpec(vhost, "error", target=SOURCE)).stay
    assert "Choose a target queue" in held.reason
    assert held.reason in open_dialog(watched_broker, vhost, "error").text
    assert replay(watched_broker, vhost, "error", target=SOURCE).counts["held"] == 1
    assert [shop.count(queue) for queue in ("error", "work", "shop.shipping")] == [1, 0, 0]
    replay(watched_broker, vhost, "error", target=Target("queue", queue="shop.shipping"))
    assert_original_arrived(shop)


def test_dry_run_to_the_original_exchange_counts_springs_duplicates(
    watched_broker: Broker, vhost: str, shop: Shop
) -> None:
    publish(shop, SAMPLES["Spring"])
    assert dry_run_replay(watched_broker, ReplaySpec(vhost, "shop.shipping.dlq")).duplicates == (Duplicates("work", 1),)


def test_message_keeps_its_failure_in_another_dead_letter_queue(watched_broker: Broker, vhost: str, shop: Shop) -> None:
    sample = SAMPLES["EasyNetQ, Newtonsoft"]
    publish(shop, sample)
    replay(watched_broker, vhost, sample.queue, target=Target("queue", queue="dead"))
    replay(watched_broker, vhost, "dead", target=SOURCE)
    assert_original_arrived(shop)


def test_mapped_source_queue_overrides_the_topology(watched_broker: Broker, vhost: str, shop: Shop) -> None:
    FailureMapping.objects.create(pattern="dead", source_queue="body.meta.from")
    publish(shop, Sample("dead", {}, '{"meta": {"from": "shop.shipping"}}'))
    assert "sent to queue shop.shipping" in open_dialog(watched_broker, vhost, "dead").text
    assert dry_run_replay(watched_broker, ReplaySpec(vhost, "dead", target=SOURCE)).go[0].queues == ("shop.shipping",)
    replay(watched_broker, vhost, target=SOURCE)
    assert (shop.count("shop.shipping"), shop.count("work")) == (1, 0)


@pytest.mark.parametrize("remove_original", ["on", None])
def test_edit_dialog_sends_to_the_source_queue(
    remove_original: str | None, watched_broker: Broker, vhost: str, shop: Shop
) -> None:
    publish(shop, SAMPLES["Spring"])
    scan = scan_queue(watched_broker, vhost, "shop.shipping.dlq")
    dialog = Dialog(
        client_of(make_user("maya", Role.ADMINISTRATOR)), url(scan, "edit", digest=read_messages(scan, [1])[0].digest)
    )
    assert dialog.submit(remove_original=remove_original).status == 302
    if remove_original:
        run_job_inline(Job.objects.latest("pk"))
    assert_original_arrived(shop)
