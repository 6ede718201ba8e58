"""Reading and restoring each library's failed messages."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import Edit, Target
from brokers.messages.sending.preparing.outgoing import REPLAYS, MessagePreparer, Outgoing
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Decimal, Field
from brokers.rabbitmq.amqp.properties import NONE, decode_headers
from brokers.rabbitmq.libraries import find_origin, find_retry_queues, may_drop_headers, php, read_message
from brokers.topology.reading import Topology
from tests.brokers.messages.strategies import seeded
from tests.brokers.messages.test_groups import DIED, group_of
from tests.brokers.messages.test_libraries import envelope
from tests.brokers.rabbitmq.libraries.samples import SAMPLES, Sample, build_deaths, wrap_as_easynetq
from tests.support.cases import all_cases
from tests.support.messages.groups import compute_group


def prepare(properties: bytes, body: bytes, edit: Edit | None = None) -> Outgoing:
    target, sources = Target("queue", queue="work"), SourceFinder("work.dlq", Topology({}, {}, ()))
    preparer = MessagePreparer(target, "token", hold_after=3, impersonates=False, edit=edit, sources=sources)
    return preparer.prepare(Delivery(1, False, b"", b"dead", properties, body), "1")


def prepare_sample(sample: Sample) -> Outgoing:
    return prepare(sample.message.properties, sample.message.body)


@all_cases("name", list(SAMPLES))
def test_failure_is_read(name: str) -> None:
    message = SAMPLES[name].message
    assert compute_group(message.properties, message.body).title == SAMPLES[name].title
    assert may_drop_headers(message.properties, message.body) == name.startswith(("EasyNetQ", "Sneakers", "Moleculer"))


def test_actors_without_a_traceback_have_their_own_groups() -> None:
    assert len({group_of(DIED, {"queue_name": "orders", "actor_name": name, "options": {}}).key for name in "ab"}) == 2


def test_only_names_from_the_body_are_left_out_of_a_group() -> None:
    body = {"first": "Ada", "last": "King", "Address": None, "state": "missing"}
    assert group_of({"x-error": "Customer Ada King is missing"}, body).title == "Customer … is missing"
    assert group_of({"x-error": "No Address from Stripe"}, body).title == "No Address from Stripe"


def test_common_headers_are_read_and_kept() -> None:
    headers = {"x-error-stack": "Error: db timeout\n    at listOnTimeout (node:timers:1)", "x-original-queue": "work"}
    assert (group_of(headers).title, group_of(headers).source_queue) == ("Error: db timeout", "work")
    assert b"x-error-stack" in prepare_sample(Sample("", headers)).properties


@all_cases(
    ("deaths", "queue"),
    [
        ((("celery_delayed_3", "expired"), ("work", "rejected")), "work"),
        ((("later", "expired"), ("work", "rejected")), "work"),
        ((("work.wait", "expired"), ("work", "delivery_limit")), "work"),
        ((("work", "expired"), ("work.dlq", "rejected")), "work"),
        ((("work", "expired"), ("dead", "delivery_limit")), "work"),
    ],
)
def test_source_is_neither_a_delay_queue_nor_a_dead_letter_queue(deaths: Any, queue: str) -> None:
    assert find_origin(read_message(Sample("", build_deaths(*deaths)).message.properties)).queue == queue


def test_retry_queues_of_other_work_queues_are_left_out() -> None:
    own = ["a.b-retry", "a.b.DQ", "celery_delayed_0", "delay_x_a.b_1000_retry"]
    assert find_retry_queues("a.b", [*own, "a.b", "a.b.XQ", "axb.DQ", "delay_x_c_1000_retry"]) == own


def test_watermill_gets_only_string_headers_and_its_replays_are_counted() -> None:
    headers = build_deaths(("work", "rejected")) | {"_watermill_message_uuid": "u", "x-warren-replays": "1"}
    sent = dict(decode_headers(prepare_sample(Sample("", headers)).properties))
    assert ({field.tag for field in sent.values()}, sent[REPLAYS].value) == ({"S"}, b"2")


def test_easynetq_headers_keep_their_types_and_the_replay_key() -> None:
    saved = {"n": (5, 7), "price": (11, 1.25), "x-warren-replays": (6, 2), "x-warren-replay-key": (14, "ZXU=")}
    out = prepare_sample(
        wrap_as_easynetq({name: {"Type": kind, "Value": value} for name, (kind, value) in saved.items()})
    )
    assert decode_headers(out.properties)[:2] == ((b"n", Field("s", 7)), (b"price", Field("D", Decimal(2, 125))))
    assert (out.replays, out.key) == (2, b"eu")


def test_message_that_cannot_be_restored_is_held() -> None:
    assert "what EasyNetQ saved" in prepare_sample(wrap_as_easynetq({}, "\x08\ufffd")).held
    assert "what Symfony Messenger saved" in prepare(NONE, envelope("down")[:-5]).held


def test_edited_dramatiq_task_keeps_its_arguments_and_loses_its_retry_count() -> None:
    task = b'{"queue_name":"q","actor_name":"a","args":[1.10, "\\u00eb"],"options":{%b"max_age":5}}'
    assert prepare(NONE, b"{}", Edit(NONE, task % b'"retries":20,')).edited_body == task % b""


def test_php_references_are_renumbered() -> None:
    data = b'O:1:"E":3:{s:1:"s";a:%bs:1:"a";O:1:"A":0:{}s:1:"b";r:%d;}'
    stamps = b'1:{s:1:"x";O:1:"X":0:{}}'
    assert php.remove_entries(data % (stamps, 4), [b"x"]) == data % (b"0:{}", 3)
    with pytest.raises(ValueError, match="removed value"):
        php.remove_entries(data % (stamps, 3), [b"x"])


_NAMES = "Type Value $value $values Headers headers x-death Priority timestamp retries traceback"
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(0, 18) | st.integers() | st.floats() | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(_NAMES.split()), inner, max_size=2),
    max_leaves=4,
)


@seeded
@given(_VALUES, st.integers(0, 18))
def test_malformed_wrappers_never_raise(value: Any, kind: int) -> None:
    for fields in (
        {"Queue": value, "Exception": value, "Message": "{}", "BasicProperties": value},
        {"Exception": "", "Message": "", "BasicProperties": {"Headers": {"a": {"Type": kind, "Value": value}}}},
        {"error": value, "num_attempts": 1, "failed_at": value, "payload": "", "properties": value, "backtrace": value},
        {"actor_name": value, "options": value},
    ):
        body = json.dumps(fields).encode()
        assert len(compute_group(NONE, body).key) == 32
        assert (read_failure_time(NONE, body) or 1) > 0
        out = prepare(NONE, body)
        assert out.held or decode_headers(out.properties)


@all_cases(
    ("headers", "types", "expected"),
    [
        ({}, ["urn:message:Shop:OrderPaid", "urn:message:Shop:Event"], "Shop:OrderPaid"),
        ({"MT-MessageType": "urn:message:Shop:UserDeleted;urn:message:Shop:Event"}, None, "Shop:UserDeleted"),
        ({}, [7], ""),
    ],
)
def test_skipped_messages_are_grouped_by_type(headers: dict[str, str], types: object, expected: str) -> None:
    message = Sample("", {"MT-Reason": "dead-letter", **headers}, json.dumps({"messageType": types}), {}).message
    group = compute_group(message.properties, message.body)
    assert (group.title, group.message_type) == ("No consumer for this message type", expected)


def test_springs_retry_wrapper_does_not_hide_the_error() -> None:
    wrapper = {"x-exception-message": "Retry policy for operation 'a.Listener' exhausted; aborting execution"}
    message = Sample("", SAMPLES["Spring"].headers | wrapper).message
    assert compute_group(message.properties, message.body).title == "TimeoutException: Too slow"
