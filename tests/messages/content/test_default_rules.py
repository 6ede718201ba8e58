"""What Warren masks when nobody has added a rule, and what it leaves alone."""

import base64
import gzip
import json
import pickle
import random
import uuid
from collections.abc import Iterator
from importlib import import_module
from typing import Any

import msgspec
import pytest
from django.apps import apps
from django.db import connection

from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.masking.cards import has_valid_luhn_checksum
from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import MaskingRule
from brokers.messages.content.reading import Content, load_content_reader
from brokers.messages.index.extract import get_analysis_version, iter_index_entries
from brokers.messages.index.query import match_entries
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.accounts.audit import HIDDEN, redact_secrets
from tests.messages.content.samples import (
    build_content_reader,
    build_sample_message,
    encode_avro_invoice,
    encode_protobuf_order,
)
from tests.support.cases import all_cases

# The test numbers of Visa, Mastercard, American Express, Discover, JCB, UnionPay and Diners Club.
CARDS = (
    *("4111111111111111", "5555555555554444", "2223003122003222", "378282246310005", "6011111111111117"),
    *("3566002020360505", "6200000000000005", "36227206271667"),
    *("4242 4242 4242 4242", "5105-1051-0510-5100", "3782 822463 10005", "6205 5000 0000 0000 004"),
)
LARGE = b'{"rows": [' + b'"a row of text", ' * (MAX_BYTES // 16)


def read(body: Any, headers: dict[str, Any] | None = None, **properties: str) -> Content:
    return build_content_reader(*DEFAULT_RULES).read(build_sample_message(body, headers, **properties))


def generate_ids(rounds: int) -> Iterator[tuple[str, str]]:
    """Yield ten IDs per round, each with the name that an application would give it."""
    source = random.Random(7)
    for _ in range(rounds):
        ns = source.randrange(1_450_000_000 * 10**9, 1_900_000_000 * 10**9)
        # These names say nothing about the value.
        yield "author", str((ns // 10**6 - 1_420_070_400_000) << 22 | source.getrandbits(22))
        yield "tweet", str((ns // 10**6 - 1_288_834_974_657) << 22 | source.getrandbits(22))
        yield "created", str(ns // 10 ** source.choice((9, 6)))
        yield "seen", str(ns // 10 ** source.choice((3, 0)))
        yield "entity", str(uuid.UUID(int=source.getrandbits(128), version=4))
        yield "etag", source.randbytes(source.choice((16, 20, 32))).hex()
        yield "purchase", source.choice((f"2026{ns % 10**12:012}", f"402-{ns % 10**7:07}-{ns % 9999991:07}"))
        # Only their names tell these from card numbers.
        yield source.choice(("order", "orderNumber", "invoice_no")), str(source.randrange(10**15, 10**16))
        yield (
            source.choice(("id", "userId", "tracking_number")),
            str(source.randrange(10**12, 10 ** source.randint(13, 19))),
        )
        yield "order_ref", "-".join(f"{source.randrange(1000, 10_000)}" for _ in range(4))


def test_ten_thousand_ids_stay_visible_and_searchable() -> None:
    ids = list(generate_ids(1000))
    assert sum(value.isdigit() and has_valid_luhn_checksum(value) for _, value in ids) > 500
    reader = build_content_reader(*DEFAULT_RULES)
    for name, value in ids:
        messages = [
            build_sample_message({name: value}),
            build_sample_message({name: [int(value) if value.isdigit() else value]}),
            build_sample_message("{}", {f"x-{name}": value}),
            build_sample_message(f"Can't process {name} {value}: timeout"),
        ]
        for message in messages:
            content = reader.read(message)
            assert content.export() == message
            assert content.contains_text(value)
        assert match_entries(list(iter_index_entries(reader, messages)), value).all(), value


@all_cases("card", CARDS)
def test_card_number_is_masked(card: str) -> None:
    for body in ({"payment": {"number": card}}, {"card_id": card}, {"order": {"note": f"Order 7, paid with {card}."}}):
        assert read(body).body.value == json.loads(json.dumps(body).replace(card, MASK))
    assert read(f"Declined: {card} 12/29").json.decode() == f"Declined: {MASK} 12/29"
    assert not read("{}", {"x-error": f"Can't charge {card}"}).contains_text(card)
    if card.isdigit():
        assert read({"number": int(card)}).body.value == {"number": MASK}


def test_card_of_an_unusual_length_is_masked_if_it_is_labeled() -> None:
    for card in ("6205500000000000004", "4222222222222"):
        assert read({"card": {"number": card}}).body.value == {"card": {"number": MASK}}
        assert read(f"PAN {card}").json.decode() == f"PAN {MASK}"


def test_id_stays_visible_where_an_error_repeats_it() -> None:
    assert not read({"order_id": int(CARDS[0]), "error": f"Not found: {CARDS[0]}"}).masked_value_count


def test_personal_data_is_not_masked() -> None:
    assert not read({"email": "ada@example.com", "last_name": "Byron", "phone": "+44 20 7946 0958"}).masked_value_count


def test_unreadable_data_stays_unchanged() -> None:
    noise = random.Random(1).randbytes(100_000)
    bodies = (
        *(noise, noise * 30, base64.b64encode(noise), pickle.dumps({"id": 7}), "8=FIX.4.2\x0149=SHOP"),
        *(encode_avro_invoice(), encode_protobuf_order(id=7, error="late"), LARGE, '{"a": 1, "a": 2}'),
        msgspec.msgpack.encode({"file": noise[:99], b"\xff": b"text"}),
        {"file": base64.b64encode(gzip.compress(noise)).decode()},
        'Failed: "' + base64.b64encode(b'{"id": 7, "total": 12}').decode() + '"',
    )
    messages = [build_sample_message(body) for body in bodies]
    messages.append(build_sample_message(noise, type="amqp-1.0"))
    messages.append(build_sample_message("{}", {"trace": {"type": "bytes", "value": "/wAB/wAB"}}))
    messages.append(RawMessage(b"", b"", b"\x20\x00broken", b"{}"))
    for number, message in enumerate(messages):
        content = build_content_reader(*DEFAULT_RULES).read(message)
        assert not content.masked_value_count, number
        assert content.export() == message, number
        assert content.body == build_content_reader().read(message).body, number


@pytest.mark.parametrize(
    ("encode", "properties"),
    [
        (gzip.compress, {"content_encoding": "gzip"}),
        (lambda data: b"\xff" + data, {}),
        (lambda data: b"\x00\x53\x77" + data, {"type": "amqp-1.0"}),
    ],
)
def test_end_of_a_large_body_is_checked(encode, properties) -> None:
    clean = encode(LARGE)
    assert read(clean, **properties).export().body == clean
    content = read(encode(LARGE + b'"password": "hunter2"'), **properties)
    assert content.masked_value_count
    assert len(content.export().body) < MAX_BYTES
    assert b"hunter2" not in content.export().body


@pytest.mark.parametrize(
    ("body", "secret"),
    [
        ({"error": "401 for Basic dXNlcjpTM0NSRVQ=, retrying"}, "dXNlcjpTM0NSRVQ"),
        ({"auth": "Basic YWRhOmh1bnRlcjIx"}, "YWRhOmh1bnRlcjIx"),
        ({"pem": "-----BEGIN EC PRIVATE KEY-----\nMHcCAQ\nEEIPtB\n-----END EC PRIVATE KEY-----"}, "EEIPtB"),
        (b"\xff-----BEGIN PRIVATE KEY-----\nMHcCAQ\nEEIPtB\n", "EEIPtB"),
        *(({name: "hunter2"}, "hunter2") for name in ("pass", "DB_PASS", "smtpPass", "security_code")),
        *(('{"password": "hunter2"}'.encode(codec), "hunter2") for codec in ("utf-16", "utf-16-le", "utf-16-be")),
    ],
)
def test_credential_is_masked_in_its_usual_forms(body, secret) -> None:
    assert secret.encode() not in read(body).export().body.replace(b"\0", b"")


def test_values_that_only_resemble_credentials_stay_visible() -> None:
    flags = dict.fromkeys(("has_password", "hasPassword", "is_secret", "HAS_TOKEN"), True)
    body = flags | {"plan": "Basic Subscription", "boarding_pass": "7A", "key": "-----BEGIN PUBLIC KEY-----\nMFkw"}
    assert not read(body).masked_value_count
    assert not read('{"order": "1234567890"}'.encode("utf-16")).masked_value_count


def test_body_that_decompresses_to_too_much_is_cut() -> None:
    content = read(gzip.compress(b"a " * (17 << 20)))
    assert (content.masked_value_count, len(content.export().body) < MAX_BYTES) == (1, True)


def test_credential_is_masked_wherever_it_is_readable() -> None:
    text = b'{"id": 7, "password": "hunter2"}'
    encoded = base64.b64encode(text)
    bodies = (
        *(b"\x00\x53\x77\xa1\xff" + text, b"a=1\x01" + text, encoded, b'Failed: "%b"' % encoded, LARGE + text),
        *(b'{"a": %b, "a": 2}' % text, msgspec.msgpack.encode({"file": gzip.compress(text)})),
    )
    for number, body in enumerate(bodies):
        content = read(body)
        assert content.masked_value_count, number
        assert content.export().body not in {body, MASK.encode()}, number
        assert b"hunter2" not in content.export().body, number
        assert encoded not in content.export().body, number


@all_cases(
    "name", ["api_key", "X-Api-Key", "password_hash", "clientSecret", "client_key_pem", "cvv", "token_type", "key"]
)
def test_audit_log_hides_the_same_names(name: str) -> None:
    is_masked = name not in {"token_type", "key"}
    assert read({name: "abc"}).body.value == {name: MASK if is_masked else "abc"}
    assert redact_secrets({"value": {name: "abc"}}) == {"value": {name: HIDDEN if is_masked else "abc"}}


@pytest.mark.parametrize("_run", range(2))
@pytest.mark.django_db(transaction=True)
def test_database_has_the_default_rules_also_after_a_flush(_run: int) -> None:
    assert tuple(MaskingRule.objects.values_list("kind", "pattern")) == DEFAULT_RULES


@pytest.mark.django_db
def test_upgrade_keeps_own_rules_and_outdates_stored_scans() -> None:
    MaskingRule.objects.all().delete()
    own = [("field", "*password"), ("path", "customer.name")]
    MaskingRule.objects.bulk_create(MaskingRule(kind=kind, pattern=pattern) for kind, pattern in own)
    before = load_content_reader()
    migration = import_module("brokers.messages.content.migrations.0007_default_masking_rules")
    migration.add_rules(apps, connection.schema_editor())
    rules = list(MaskingRule.objects.values_list("kind", "pattern"))
    assert rules == own + [rule for rule in DEFAULT_RULES if rule not in own]
    assert get_analysis_version(load_content_reader()) != get_analysis_version(before)
    # The IDs in earlier ledgers stay visible.
    assert not load_content_reader().has_field_rule_newer_than(before.settings.last_name_rule)
