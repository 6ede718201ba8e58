"""What the default rules and those for personal data mask, and what they leave readable."""

import base64
import gzip
import html
import json
from importlib import import_module
from typing import Any
from urllib.parse import quote, quote_plus

import msgspec
import pytest
from django.apps import apps
from django.db import connection

from brokers.messages.content.failure_details import extract_failure_details
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import MaskingRule
from brokers.messages.content.reading import Content, load_content_reader
from brokers.rabbitmq.amqp.raw_message import message_to_json
from tests.brokers.rabbitmq.libraries.samples import SAMPLES, encode_as_ruby, wrap_as_easynetq
from tests.messages.content.samples import (
    PRESET_RULES,
    build_content_reader,
    build_sample_message,
    encode_protobuf_order,
)
from tests.support.cases import all_cases

SENSITIVE = """password_confirmation passwordHash PASSWORDHASH password2 pwd DB_PWD secret_key aws_secret_access_key
private_key RSAPrivateKeyPEM billing_last_name billinglastname customerFirstName shipping_street address.line1 line2
AddressLine1 address2 Set-Cookie Proxy-Authorization api_keys SSNs customerDOB credentials vault_secret_id"""
HARMLESS = """token_type tokenExpiresAt email_verified emailTemplateId max_tokens prompt_tokens tokenizer secretary
className business_name adobe routing_key order_line_1 sourceAddress passwordChangedAt hasFirstName authorization_id"""
NAME = 'Zoë O\'Neil & "Co"/😀'


def read(body: Any, headers: dict[str, Any] | None = None, **properties: str) -> Content:
    return build_content_reader(*PRESET_RULES).read(build_sample_message(body, headers, **properties))


def read_error(content: Content) -> str:
    return extract_failure_details(content.masked_message.properties, content.masked_message.body).message


@all_cases("template", ['{{"{0}":"{1}"}}', "id=7&{0}={1}", "<a><{0}>{1}</{0}></a>"])
def test_words_inside_names_are_matched(template: str) -> None:
    for names, shown in ((SENSITIVE, MASK), (HARMLESS, "hunter2")):
        for name in names.split():
            assert read(template.format(name, "hunter2")).json.decode() == template.format(name, shown)


@all_cases(
    "template",
    [
        '{"customer":{"name":"#","tier":"gold"},"items":[{"name":"Lamp"}],"name":"order.created"}',
        '{"order":{"billingCustomer":{"Name":"#"}}}',
        '{"recipients":[{"name":"#"}],"customer_name":"#"}',
    ],
)
def test_name_of_a_customer_is_masked_but_other_names_stay(template: str) -> None:
    assert read(template.replace("#", "Ada Byron")).json.decode() == template.replace("#", MASK)


def test_quoted_rule_matches_only_the_whole_name() -> None:
    content = build_content_reader(("field", '"name"')).read(build_sample_message({"Name": "a", "file_name": "b"}))
    assert content.body.value == {"Name": MASK, "file_name": "b"}


@all_cases(
    "text",
    [
        "TokenExpiredError: jwt expired",
        "InvalidCredentials: account locked",
        "PasswordMismatch: too short",
        "EmailRejected: mailbox full",
        "com.shop.EmailRejected: mailbox full",
        "at Shop.Mailer.<SendEmailAsync>d__4.MoveNext()",
        "App\\EmailSender::send() failed on http://email-api:8080/send",
        '{"type":"password_reset","data":{"id":7},"channels":["email","sms"]}',
    ],
)
def test_code_and_event_names_stay_readable(text: str) -> None:
    assert read(text).json.decode() == text


@all_cases(
    "template",
    [
        '[{"name":"password","value":"#"},{"name":"size","value":"XL"}]',
        '[{"Value":"XL","Key":"size"},{"Value":"#","Key":"DB_PASSWORD"}]',
        '{"field":"user.lastName","message":"too long (9)","rejectedValue":"#"}',
        '{"value":[{"op":"replace","path":"/pwd","value":"#"},{"path":"/size","value":"XL"}]}',
        '<a><b key="pwd" value="#"/><b key="size" value="XL"/></a>',
        '<a><b name="pwd">#</b><b name="size">XL</b></a>',
        "<a><Name>pwd</Name><Value>#</Value><Name>size</Name><Value>XL</Value></a>",
        "Param(name=password, value=#), Param(name=size, value=XL)",
    ],
)
def test_name_value_pairs_are_masked(template: str) -> None:
    text, expected = template.replace("#", "hunter2"), template.replace("#", MASK)
    assert read(text).json.decode() == expected
    assert read({"text": text}).body.value == {"text": expected}


@all_cases(
    "text",
    [
        'token_url=http://x password="hunter2"',
        'email_to=bob last_name="hunter2"',
        "emails=2 password=hunter2",
        "password=hunter2 emails=2",
        'email_text="use password=hunter2"',
        "email_info=Info(password=hunter2, id=7)",
        'InvalidCredentials: login failed for {"password": "hunter2"}',
        "<emails><cookie><emails>2</emails><a>hunter2</a></cookie></emails>",
        "PasswordHash: hunter2",
        "PasswordMismatch: hunter2",
        "emails=2 " * 5000 + "password=hunter2",
    ],
)
def test_field_is_masked_whatever_surrounds_it(text: str) -> None:
    content = read({"text": text, "error": "bad hunter2"})
    assert content.body.value["error"] == f"bad {MASK}"
    assert not content.contains_text("hunter2")


@all_cases("name", ["PasswordHash", "InvalidPassword", "EmailSubject"])
def test_sentence_after_a_field_name_is_masked(name: str) -> None:
    assert read(f"{name}: correct horse").json.decode() == f"{name}: {MASK}"


def test_thousands_of_base64_ids_stay_readable() -> None:
    items = [{"id": base64.b64encode(b"Product:%d" % n).decode()} for n in range(6000)]
    assert read({"items": items, "pwd": "a"}).body.value == {"items": items, "pwd": MASK}


def test_thousands_of_masked_values_do_not_hide_the_body() -> None:
    rows = [{"email": f"u{n}@x.com", "surname": f"Zoë {n} Lee", "cvv": n, "note": f"row{n}..."} for n in range(2000)]
    assert read({"rows": rows, "error": "No ZOË 7 LEE, Zoë 1999 L... or 737"}).body.value == {
        "rows": [row | dict.fromkeys(("email", "surname", "cvv"), MASK) for row in rows],
        "error": f"No {MASK}, {MASK}... or {MASK}",
    }


def test_pairs_in_lists_and_headers_are_masked() -> None:
    content = read('[["size", "XL"], ["pwd", "a"]]', {"param": {"name": "pwd", "value": "hunter2"}})
    assert content.body.value == [["size", "XL"], ["pwd", MASK]]
    assert not content.contains_text("hunter2")


def test_binary_field_that_looks_like_text_is_masked() -> None:
    order = encode_protobuf_order(id=7, customer={"photo": base64.b64encode(b"\n\fPlantedBytes").decode()})
    content = read(order, {"x-exception-message": "No PlantedBytes here"}, type="shop.Order")
    assert content.body.value == {"id": 7, "customer": {"photo": MASK}}
    assert read_error(content) == f"No {MASK} here"
    assert read(msgspec.msgpack.encode({b"a": b"text", b"\xff": 1})).body.value == {"a": MASK, MASK: 1}


@all_cases("bad", [b"a\x01b", b"\\ud800"])
def test_one_bad_string_does_not_hide_a_text_body(bad: bytes) -> None:
    for template in (b'{"note": "%b", "pwd": "hunter2"}', b"<a><b>%b</b><pwd>hunter2</pwd></a>"):
        assert read(template % bad).json.decode() == (template % bad).decode().replace("hunter2", MASK)


@all_cases(
    "value, quoted",
    [
        *((NAME, spell(NAME)) for spell in (str, str.upper, str.lower, html.escape, quote, quote_plus)),
        (NAME, json.dumps(NAME)[1:-1].replace("/", "\\/")),
        (NAME, repr(NAME.encode())[2:-1]),
        ("O'Neil", "O''Neil"),
        ("O'Neil", "O\\u0027Neil"),
        *((value, json.dumps(value)[1:-1]) for value in ("SEK%41éRET", "SEK&amp;éRET", "SEK\\éRET")),
        ("Li", "Li"),
        (737, "737"),
        ("Wolfeschlegelsteinhausen", "Wolfeschle...hausen"),
    ],
)
def test_value_is_masked_however_the_exception_quotes_it(value: object, quoted: str) -> None:
    error = "Limit of 17370 for [{}] at 10:00:00.737"
    headers = dict.fromkeys(("x-exception-message", "x-exception-stacktrace"), error.format(quoted))
    text = json.dumps({"last_name": value})
    xml, form = f"<surname>{html.escape(str(value))}</surname>", f"surname={quote_plus(str(value))}"
    for body in (text, {"Message": text}, {"data": encode_as_ruby(text)}, xml, form):
        shown = message_to_json(read(body, headers).masked_message)["headers"]
        assert [header["value"] for header in shown.values()] == [error.format(MASK)] * 2, body


def test_short_or_similar_value_does_not_mask_other_fields() -> None:
    content = read({"last_name": "Price", "cvv": 737, "price": 737})
    assert content.body.value == {"last_name": MASK, "cvv": MASK, "price": 737}


@all_cases("library, key", [("EasyNetQ, base64", "Message"), ("Sneakers, wrapped", "payload")])
def test_base64_body_in_an_error_report_is_masked(library: str, key: str) -> None:
    report = json.loads(SAMPLES[library].body.replace("Too slow", "No Zebulon"))
    document = {"id": 7, "user": {"surname": "Zebulon"}}
    text = json.dumps(document).encode()
    for body in (text, gzip.compress(text), msgspec.msgpack.encode(document)):
        for rules in (PRESET_RULES, [("path", "user.surname")]):
            message = build_sample_message(report | {key: base64.encodebytes(body).decode()})
            content = build_content_reader(*rules).read(message)
            assert json.loads(base64.b64decode(content.body.value[key])) == {"id": 7, "user": {"surname": MASK}}
            assert (read_error(content), content.failure_group.source_queue) == (f"No {MASK}", "shop.shipping")
    assert read(report | {key: base64.b64encode(b"\xffZebulon").decode()}).body.value[key] == MASK
    truncated = read(json.dumps(report | {key: encode_as_ruby(text.decode())})[:-1])
    assert not truncated.contains_text("Zebulon")
    assert not truncated.contains_text("eyJ")


def test_base64_headers_are_masked() -> None:
    saved = wrap_as_easynetq({"to": {"Type": 14, "Value": encode_as_ruby("ada@example.com")}})
    assert base64.b64decode(read(saved.body).body.value["BasicProperties"]["Headers"]["to"]["Value"]).decode() == MASK
    content = read({"pwd": "hunter2"}, {"x-error-stack": encode_as_ruby("Bad hunter2")})
    assert base64.b64encode(f"Bad {MASK}".encode()) in content.masked_message.properties


def test_library_messages_without_personal_data_are_unchanged() -> None:
    for name, sample in SAMPLES.items():
        assert build_content_reader(*PRESET_RULES).read(sample.message).export() == sample.message, name


@pytest.mark.django_db
@pytest.mark.parametrize(("kept", "is_extended"), [(0, False), (3, False), (20, True)])
def test_upgrade_extends_only_the_recommended_rules(kept: int, is_extended: bool) -> None:
    migration = import_module("brokers.messages.content.migrations.0003_more_recommended_rules")
    before = {*migration.EARLIER[:kept], "pwd"}
    MaskingRule.objects.all().delete()
    MaskingRule.objects.bulk_create(MaskingRule(kind="field", pattern=pattern) for pattern in before)
    migration.add_rules(apps, connection.schema_editor())
    extended = {*before, *migration.ADDED}
    assert extended <= {pattern for kind, pattern in PRESET_RULES if kind == "field"}
    assert set(MaskingRule.objects.values_list("pattern", flat=True)) == (extended if is_extended else before)


@pytest.mark.django_db
def test_reader_version_changes_with_the_code(monkeypatch: pytest.MonkeyPatch) -> None:
    before = load_content_reader().version
    monkeypatch.setattr("brokers.messages.content.settings._CODE_VERSION", 0)
    assert load_content_reader().version != before
