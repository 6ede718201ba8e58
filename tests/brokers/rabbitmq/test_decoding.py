"""Tests that a malformed field in a broker's JSON is dropped without losing the rest of the response."""

import json

import hypothesis
import hypothesis.strategies as st
import pytest

from brokers.rabbitmq.management.decoding import MalformedError, decode_list, decode_object
from brokers.rabbitmq.management.structs import Exchange, MessageStats, Node, Overview, Queue, Vhost, Whoami
from tests.support.cases import all_cases
from tests.support.examples import scale_examples


def test_keeps_valid_fields_of_a_malformed_object() -> None:
    odd = [
        {"name": "a", "type": "topic", "auto_delete": "undefined", "durable": True},
        {"name": "b", "type": 7, "arguments": [], "extra": {"x": 1}},
        "expected a JSON object",
        {"name": "c", "type": "fanout"},
    ]
    found = decode_list(json.dumps(odd).encode(), Exchange)
    assert [one.name for one in found] == ["a", "b", "c"]
    assert (found[0].auto_delete, found[0].durable, found[0].type) == (None, True, "topic")
    assert (found[1].type, found[1].declared_arguments) == ("", {})


@all_cases(
    ("tags", "expected"),
    [("a, b", {"a", "b"}), (["a", "b"], {"a", "b"}), ("", set()), ([], set()), ("administrator", {"administrator"})],
)
def test_tags_can_be_a_string_or_list(tags: object, expected: set[str]) -> None:
    assert decode_object(json.dumps({"name": "u", "tags": tags}).encode(), Whoami).tag_set == expected


def test_empty_list_is_accepted_as_empty_object() -> None:
    body = b'{"name":"q","vhost":"/","arguments":[],"message_stats":[],"effective_policy_definition":[]}'
    queue = decode_object(body, Queue)
    assert (queue.declared_arguments, queue.stats, queue.effective_policy) == ({}, MessageStats(), {})
    overview = decode_object(b'{"queue_totals":[],"object_totals":[],"churn_rates":[],"listeners":[]}', Overview)
    assert overview.message_totals.messages is None
    assert overview.totals.queues is None
    assert decode_object(b'{"name":"v","cluster_state":[]}', Vhost).cluster_state == []


def test_strings_in_numeric_fields_become_none() -> None:
    node = decode_object(
        b'{"name":"n","mem_limit":"infinity","fd_total":"unknown","disk_free":5.5,"running":true}', Node
    )
    assert (node.mem_limit, node.fd_total, node.disk_free, node.running) == (None, None, 5.5, True)


def test_invalid_utf8_is_replaced() -> None:
    assert decode_list(b'[{"name":"a\xff"}]', Queue)[0].name == "a\ufffd"
    assert decode_object(b'{"name":"a\xff"}', Queue).name == "a\ufffd"
    half = b'[{"name":"a","type":7,"node":"\xff"},{"name":"b","durable":"\xff"},{"name":"c"}]'
    assert [one.name for one in decode_list(half, Queue)] == ["a", "b", "c"]


def test_nul_characters_are_replaced() -> None:
    """RabbitMQ accepts NUL in a queue name, but PostgreSQL can't store it in text."""
    body = rb'[{"name":"a\u0000b\u0000"},{"name":"a\\u0000b"},{"name":"a\\\u0000b"}]'
    assert [one.name for one in decode_list(body, Queue)] == ["a\ufffdb\ufffd", "a\\u0000b", "a\\\ufffdb"]
    assert decode_object(rb'{"name":"a\u0000b"}', Queue).name == "a\ufffdb"


def test_excessive_nesting_is_rejected() -> None:
    depth = 500_000  # The parser's limit depends on the stack size.
    for body in (b"[" * depth + b"]" * depth, b'{"arguments":' * depth + b"1" + b"}" * depth):
        for decode in (decode_list, decode_object):
            with pytest.raises(MalformedError):
                decode(body, Queue)


def test_malformed_listener_is_skipped() -> None:
    body = b'{"listeners":[{"node":"a","protocol":"amqp","port":5672},{"node":"b","protocol":"x","port":"many"}]}'
    found = decode_object(body, Overview).listeners or []
    assert [(one.node, one.port) for one in found] == [("a", 5672), ("b", None)]


@all_cases(("body", "truncated"), [(b"[{", True), (b"", True), (b"<html>", False), (b"[1}", False)])
def test_distinguishes_truncated_from_invalid_json(body: bytes, truncated: bool) -> None:
    with pytest.raises(MalformedError) as raised:
        decode_list(body, Queue)
    assert raised.value.truncated is truncated


@all_cases("body", [b"[]", b"7", b'"text"', b"null"])
def test_json_that_is_not_an_object_is_rejected(body: bytes) -> None:
    with pytest.raises(MalformedError):
        decode_object(body, Whoami)


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=8,
)
queue_like = st.dictionaries(st.sampled_from(list(Queue.__struct_encode_fields__)), json_values, max_size=8)


@pytest.mark.slow
@hypothesis.settings(max_examples=scale_examples(200), deadline=None)
@hypothesis.given(st.lists(queue_like, max_size=4))
def test_invalid_field_values_never_discard_an_object(rows: list[dict[str, object]]) -> None:
    found = decode_list(json.dumps(rows).encode(), Queue)
    assert len(found) == len(rows)
    for queue, row in zip(found, rows, strict=True):
        if isinstance(row.get("name"), str):
            assert queue.name == row["name"]
        assert isinstance(queue.declared_arguments, dict)
        assert isinstance(queue.stats, MessageStats)
