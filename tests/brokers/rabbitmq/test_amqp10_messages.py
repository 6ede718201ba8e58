"""An AMQP 1.0 message has the shape of a 0-9-1 message inside Warren, and is published as it was read."""

import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.models import MaskingRule
from brokers.messages.content.reading import load_content_reader
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import edit_properties, get_original
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json, message_to_json
from brokers.rabbitmq.amqp10.message import build_payload, read_payload
from tests.messages.protocols.fuzzing import damage, read_completely
from tests.support.messages.amqp10 import (
    NULL,
    UUID,
    binary,
    build_message,
    compound,
    generate_amqp10_message,
    mapping,
    section,
    split_delivery,
    text,
)

SEEDS = st.integers(0, 2**32)


@given(SEEDS)
def test_export_and_publish_keep_the_bare_message(seed):
    payload = generate_amqp10_message(random.Random(seed), 1, has_foreign_types=True)
    read = read_payload(1, payload)
    exported = json.dumps(message_to_json(RawMessage(b"", b"", read.properties, read.body)))
    message = message_from_json(json.loads(exported))
    assert split_delivery(build_payload(message.properties, message.body)) == split_delivery(payload)


@given(SEEDS)
def test_damaged_messages_are_read_and_published(seed):
    chance = random.Random(seed)
    for _ in range(20):
        assert read_completely(damage(chance, generate_amqp10_message(chance, 1, has_foreign_types=True)))


@pytest.mark.parametrize(
    "value", [b"\xf0\0\0\0\x05\xff\xff\xff\xff\x41", b"\x00" * 100_000, b"\xb0\xff\xff\xff\xff"], ids=range(3)
)
def test_hostile_values_stay_bytes(value):
    payload = build_message("a", application={"key": value})
    assert value in read_completely(payload)


def test_edit_rebuilds_only_its_section_and_keeps_types():
    properties = [UUID, NULL, NULL, text("Lost")]
    read = read_payload(1, build_message("a", properties=properties, application={"tenant": UUID, "try": b"\x53\x01"}))
    edited = edit_properties(read.properties, set_headers={b"try": Field("l", 2)})
    fields = mapping({text("tenant"): UUID, text("try"): b"\x80" + (2).to_bytes(8)}, is_wide=True)
    expected = section(0x73, compound(0xC0, properties)) + section(0x74, fields) + section(0x75, binary("b"))
    assert split_delivery(build_payload(edited, b"b")) == ({}, expected)


@pytest.mark.django_db
def test_masking_covers_every_section():
    secret = mapping({text("password"): text("hunter2-secret")})
    card = text("card 4111 1111 1111 1111")
    sections = [(0x73, compound(0xC0, [NULL, NULL, NULL, card])), (0x74, secret), (0x77, secret), (0x78, secret)]
    payload = section(0x72, mapping({text("x-password", 0xA3): text("hunter2-secret")}))
    content = load_content_reader().read(read_payload(1, payload + b"".join(section(*one) for one in sections)))
    masked = content.masked_message
    assert get_original(masked.properties)
    assert content.body.format == "AMQP 1.0"
    for data in (masked.properties, masked.body, content.body.data):
        assert b"hunter2" not in data
        assert b"4111 1111" not in data


SECRET = text("hunter2-secret")


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("path", "payload"),
    [
        ("properties.subject", build_message("a", properties=[NULL, NULL, NULL, SECRET])),
        ("properties.message_id", build_message("a", properties=[text("hunter2" * 50)])),
        ("headers.x-id", build_message("a", annotations={"x-id": text("b")}, application={"x-id": SECRET})),
        ("unused", section(0x75, binary('{"password":')) + section(0x75, binary('"hunter2-secret"}'))),
        ("unused", build_message("a", annotations={"x-note": b"\0" + text("password=hunter2-secret") + NULL})),
    ],
    ids=range(5),
)
def test_masking_finds_renamed_and_split_values(path, payload):
    MaskingRule.objects.create(kind="path", pattern=path)
    content = load_content_reader().read(read_payload(1, payload))
    assert b"hunter2" not in content.masked_message.properties + content.masked_message.body + content.body.data
