"""Which messages a replay restores, which it leaves alone, and where it sends them."""

import base64
import json
from typing import Any

from brokers.messages.content.reading import ContentReader
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.sending.preparing.outgoing import MessagePreparer, Outgoing
from brokers.messages.sending.preparing.selection_filter import ReplayFilter
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.libraries import read_message, restore_message
from brokers.rabbitmq.management.structs import Queue
from tests.brokers.rabbitmq.libraries.samples import SAMPLES, Sample, build_deaths, wrap_as_easynetq
from tests.support.cases import all_cases
from tests.support.simulated.topologies import build_topology

SOURCE, WORK = Target("own_queue"), Target("queue", queue="work")
REJECTED = build_deaths(("work", "rejected"))
EASYNETQ = SAMPLES["EasyNetQ, Newtonsoft"]
ENVELOPE = '{"messageType":["urn:message:Order"],"message":{"price": 1.10},"headers":{%s"tenant":"eu"}}'
RETRIED = {
    "Celery": Sample("old", {"lang": "py", "task": "ship", "retries": 2}),
    "Dramatiq": Sample("old", {}, json.dumps({"queue_name": "old", "actor_name": "a", "options": {"retries": 2}})),
    "Rascal": Sample("old", {"rascal": {"originalQueue": "old", "error": {"message": "x"}, "recovery": {}}}),
    "Symfony": Sample("old", {r"X-Message-Stamp-Symfony\Component\Messenger\Stamp\RedeliveryStamp": "[]"}),
    "Spring": Sample("old", {"retry-count": 3, "__TypeId__": "shop.Order"}),
    "Wolverine": Sample("old", {"attempts": "3", "wolverine-protocol-version": "1.0"}),
    "MassTransit": Sample("old", {"MT-Redelivery-Count": 3}, ENVELOPE % '"MT-Redelivery-Count":3,'),
}


def deliver(sample: Sample) -> Delivery:
    return Delivery(1, False, b"errors", b"order.created", sample.message.properties, sample.message.body)


def send(sample: Sample, target: Target = WORK) -> Outgoing:
    queues = [Queue(name=name, vhost="/") for name in (sample.queue, "work", "shop.shipping")]
    sources = SourceFinder(sample.queue, build_topology(queues, [], []))
    return MessagePreparer(target, "t", hold_after=3, impersonates=False, sources=sources).prepare(deliver(sample), "1")


def is_unchanged(sample: Sample, target: Target = WORK) -> bool:
    out = send(sample, target)
    assert not out.held
    before = {entry for entry in decode_headers(sample.message.properties) or () if b"death" not in entry[0]}
    return out.edited_body is None and before <= set(decode_headers(out.properties))


def add_headers(sample: Sample, headers: dict[str, Any]) -> Sample:
    return sample._replace(headers=sample.headers | headers)


@all_cases("name", list(RETRIED))
def test_backlog_keeps_its_retry_counters_and_a_dead_letter_loses_them(name: str) -> None:
    assert is_unchanged(RETRIED[name])
    assert not is_unchanged(add_headers(RETRIED[name], REJECTED))


def test_error_queue_is_migrated_unchanged() -> None:
    assert is_unchanged(SAMPLES["Sneakers, wrapped"], Target("queue", queue="errors", vhost="new"))


@all_cases(
    "headers",
    [
        {"retry_info": "3"},
        {"retry_info": '{"properties": {"a": 1}}'},
        {"task": "a", "retries": "5"},
        {"attempts": "3"},
        {"retry-count": 3},
    ],
)
def test_application_headers_with_a_librarys_names_are_kept(headers: dict[str, Any]) -> None:
    assert is_unchanged(Sample("work.dlq", REJECTED | headers))


@all_cases("name", ["EasyNetQ, Newtonsoft", "Rebus"])
def test_consumer_of_failure_reports_gets_the_report_again(name: str) -> None:
    sample = add_headers(SAMPLES[name], REJECTED)
    assert (send(sample, SOURCE).routing_key, is_unchanged(sample, SOURCE)) == (b"work", True)
    assert not is_unchanged(sample, Target("queue", queue="shop.shipping"))


def test_new_failure_counts_more_than_the_one_before_a_replay() -> None:
    sample = add_headers(SAMPLES["Spring"], {"x-warren-deaths": REJECTED["x-death"]})
    assert send(sample, SOURCE).routing_key == b"shop.shipping"


def test_masstransit_envelope_loses_only_its_redelivery_count() -> None:
    assert (
        send(add_headers(RETRIED["MassTransit"], SAMPLES["MassTransit"].headers)).edited_body
        == (ENVELOPE % "").encode()
    )


@all_cases(
    ("name", "header"), [("Spring", "retry-count"), ("NServiceBus, after delayed retries", "ServiceControl.EditOf")]
)
def test_retry_state_is_removed(name: str, header: str) -> None:
    assert header.encode() not in send(add_headers(SAMPLES[name], {header: "3"})).properties


def test_easynetq_body_is_never_sent_in_base64() -> None:
    array, binary = (send(wrap_as_easynetq({}, base64.b64encode(body).decode())) for body in (b"[1]", b"\x08\x96\x01"))
    assert array.edited_body == b"[1]"
    assert "what EasyNetQ saved" in binary.held
    assert send(wrap_as_easynetq({}, "1234")).edited_body == b"1234"


def test_unwrapped_message_is_not_copied_to_other_queues() -> None:
    message = wrap_as_easynetq({"CC": ["billing"]}).message
    assert b"billing" not in restore_message(read_message(message.properties, message.body)).properties


@all_cases(
    "sample",
    [
        EASYNETQ,
        Sample("error", {"x-original-queue": "shop.shipping"}),
        Sample("error", {"rascal": {"originalQueue": "shop.shipping", "error": {"message": "x"}}}),
    ],
)
def test_source_queue_does_not_replace_the_routing_key(sample: Sample) -> None:
    assert send(sample, Target("exchange", exchange="orders")).routing_key == b"order.created"
    assert ReplayFilter(MessageSelection(routing_key="order.created"), ContentReader()).is_selected(deliver(sample))
    out = send(sample, Target("origin"))
    assert (out.exchange, out.routing_key) == (b"", b"shop.shipping")


@all_cases("name", ["Sneakers", "Sneakers, wrapped"])
def test_sneakers_report_has_the_route_but_leads_only_to_its_queue(name: str) -> None:
    kept = send(SAMPLES[name], Target("own_queue", keep_routing_key=True))
    assert (kept.source.received, kept.routing_key) == ((b"orders", b"order.created"), b"order.created")
    assert send(SAMPLES[name], Target()).destination.address == (b"", b"shop.shipping")
