"""Tests for the filters that select messages for a replay."""

from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.reading import ContentReader
from brokers.messages.ledger.spec import MessageSelection
from brokers.messages.sending.preparing.selection_filter import ReplayFilter
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from tests.brokers.messages.test_outgoing import DEATH, HEADERS

KEPT = ((b"x-warren-deaths", DEATH),)


def is_selected(headers: tuple[tuple[bytes, Field], ...], **chosen: str) -> bool:
    message = Delivery(1, False, b"", b"dead", encode_properties(Properties(headers=headers)), b"body")
    return ReplayFilter(MessageSelection(**chosen), ContentReader()).is_selected(message)


def test_filter_uses_the_original_routing_key() -> None:
    assert is_selected(HEADERS, routing_key="order.created")
    assert not is_selected(HEADERS, routing_key="dead")
    # Without a history, the current routing key is used.
    assert is_selected((), routing_key="dead")


def test_text_filter_searches_headers_and_body() -> None:
    assert is_selected(HEADERS, text="tenant")
    assert is_selected(HEADERS, text="body")
    assert not is_selected(HEADERS, text="nobody")


def test_republished_message_is_filtered_by_its_original_x_death_header() -> None:
    assert is_selected(KEPT, reason="rejected", source_queue="work", routing_key="order.created")
    assert read_failure_time(encode_properties(Properties(headers=KEPT))) == read_failure_time(
        encode_properties(Properties(headers=HEADERS))
    )
