"""Tests for the filters that select messages for a replay."""

from unittest.mock import Mock

import pytest

from brokers.messages.content import reading
from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.masking.rules import Rules
from brokers.messages.content.reading import ContentReader
from brokers.messages.content.settings import ContentSettings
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


@pytest.mark.parametrize("guess", ["hunter2", "letmein"])
def test_right_guess_of_a_masked_value_takes_the_same_work_as_a_wrong_one(monkeypatch, guess: str) -> None:
    mask = Mock(wraps=reading.mask_message)
    monkeypatch.setattr(reading, "mask_message", mask)
    reader = ContentReader(ContentSettings(rules=Rules(DEFAULT_RULES)))
    properties = encode_properties(Properties(headers=((b"password", Field("S", b"hunter2")),)))
    message = Delivery(1, False, b"", b"dead", properties, b'{"password": "hunter2"}')
    for selection in (MessageSelection(text=guess), MessageSelection(headers={"password": guess})):
        assert not ReplayFilter(selection, reader).is_selected(message)
    assert mask.call_count == 2
