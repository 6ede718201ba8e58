"""Masking rules, applied to every format and to every part of a message."""

import base64
import gzip
import json
import pickle
from dataclasses import replace

import cbor2
import msgspec
import pytest
import zstandard
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.decoding.values import MAX_BYTES, MAX_DEPTH, RedactedField
from brokers.messages.content.failure_details import extract_failure_details
from brokers.messages.content.masking.detectors import DETECTORS, list_hinted_detectors
from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.masking.rules import MASK, Rules
from brokers.messages.content.masking.values import ValueMasker
from brokers.messages.content.reading import Content
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.json_fields import field_to_json
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json
from tests.messages.content.samples import (
    PRESET_RULES,
    build_content_reader,
    build_sample_message,
    encode_avro_invoice,
    encode_protobuf_order,
)
from tests.support.cases import all_cases

SECRET = "Zebulon Quartz"
NAME = ("path", "customer.name")
DOCUMENT = {"id": 7, "customer": {"name": SECRET}}
ERROR = {"x-exception-message": f"No account for {SECRET}"}
HINT_PARTS = ("@", "4111", "-11", "\xa0", "\u202f", "DE", "+", "eyJ", "Basic ", "://", "\0", "\ud800", "é")


def dump_visible_content(content: Content) -> str:
    return repr(
        (
            message_to_json(content.export()),
            content.masked_message,
            content.body,
            content.failure_group,
            list(content.iter_body_fields()),
        )
    )


def mask_json(document: object, *rules: tuple[str, str]) -> object:
    return json.loads(build_content_reader(*rules).read(build_sample_message(json.dumps(document))).json)


@pytest.mark.gate
def test_secret_is_masked_in_every_format_and_in_headers() -> None:
    text = json.dumps(DOCUMENT)
    order = encode_protobuf_order(**DOCUMENT)
    messages = [
        build_sample_message(text, ERROR),
        build_sample_message(text[:-2], ERROR, content_type="application/json"),
        build_sample_message(text.encode("utf-16"), ERROR, content_type="application/json; charset=utf-16"),
        build_sample_message({"customer.name": SECRET}, ERROR),
        build_sample_message({"customer[0][name]": SECRET}, ERROR),
        build_sample_message(f"id=7&customer[name]={SECRET}", ERROR),
        build_sample_message(gzip.compress(text.encode()), ERROR, content_encoding="gzip"),
        build_sample_message({"Message": text}, ERROR),
        build_sample_message({"Message": json.dumps({"inner": text})}, ERROR),
        build_sample_message(f"[[], {text}, {{}}]", {"kwargsrepr": repr(DOCUMENT), **ERROR}),
        build_sample_message(text + " " * MAX_BYTES, ERROR),
        build_sample_message(f"<order><c:name>{SECRET}</c:name></order>", ERROR),
        build_sample_message(f"Order(id=7, name={SECRET})", ERROR),
        build_sample_message(order, ERROR, type="shop.Order"),
        build_sample_message(order, ERROR),
        build_sample_message(encode_avro_invoice(SECRET), ERROR, type="billing.Invoice"),
        build_sample_message(encode_avro_invoice(SECRET, codec="deflate"), ERROR),
        build_sample_message(msgspec.msgpack.encode(DOCUMENT), ERROR),
        build_sample_message(
            cbor2.dumps({"customer": cbor2.CBORTag(999, {"name": SECRET})}), ERROR, content_type="application/cbor"
        ),
        build_sample_message(text, {"trace": {"lines": [SECRET]}}, correlation_id=SECRET),
        replace(build_sample_message(text), routing_key=SECRET.encode()),
        build_sample_message(text[:-1] + ', "customer": null}'),
        build_sample_message({"customer": {"name": SECRET}, "by_name": {SECRET: 1}, "error": f"KeyError: {SECRET}"}),
    ]
    for number, message in enumerate(messages):
        content = build_content_reader(NAME).read(message)
        assert "Zebulon" not in dump_visible_content(content), number
        assert content.masked_value_count, number
        assert not content.contains_text("Zebulon"), number
        assert content.group_key == build_content_reader().read(message).group_key, number


@all_cases(
    "actual, properties",
    [
        ("latin-1", {"content_type": "application/json"}),
        ("latin-1", {"content_type": "text/plain"}),
        ("latin-1", {}),
        ("utf-16", {"content_type": "application/json"}),
        ("utf-8", {"content_type": "application/json; charset=utf-16"}),
        ("utf-8", {"content_encoding": "ascii"}),
        ("utf-16-le", {"content_type": "application/json; charset=utf-16be"}),
        ("utf-16-be", {"content_type": "application/json; charset=utf-16"}),
    ],
)
def test_text_in_the_wrong_encoding_is_binary_and_hidden(actual: str, properties: dict[str, str]) -> None:
    body = '{"password": "Zébulon77"}'.encode(actual)
    for data in (body, gzip.compress(body)):
        message = build_sample_message(data, {"x-error": "Rejected Zébulon77"}, **properties)
        revealed = build_content_reader().read(message).body
        assert (revealed.form, revealed.data) == (BodyForm.BINARY, body)
        assert "The body is not" in revealed.remark
        for rules in (DEFAULT_RULES, [("path", "password")]):
            content = build_content_reader(*rules).read(message)
            assert (content.body.form, content.export().body) == (BodyForm.HIDDEN, MASK.encode())
            assert f"Rejected {MASK}".encode() in content.export().properties


def test_serialized_object_that_declares_the_wrong_charset_is_hidden() -> None:
    content_type = "application/x-java-serialized-object; charset=utf-8"
    message = build_sample_message('{"pwd": "Zébulon77"}'.encode("latin-1"), content_type=content_type)
    assert build_content_reader(*DEFAULT_RULES).read(message).export().body == MASK.encode()


def as_byte_array(data: bytes) -> dict[str, object]:
    return field_to_json(Field("x", data))


@pytest.mark.parametrize("secret", ["password=Grün-Sekret1", "Zoë paid with 4111 1111 1111 1111".replace(" ", "\xa0")])
def test_secrets_in_an_undeclared_charset_are_masked_in_every_part(secret: str) -> None:
    data = secret.encode("cp1252")
    embedded = base64.b64encode(b'{"note": "%b"}' % data).decode()
    reader = build_content_reader(*DEFAULT_RULES)
    for body in (data, gzip.compress(data)):
        for properties in ({}, {"content_type": "application/x-www-form-urlencoded"}):
            assert reader.read(build_sample_message(body, **properties)).export().body == MASK.encode()
    assert mask_json({"field": embedded}, *DEFAULT_RULES) == {"field": base64.b64encode(MASK.encode()).decode()}
    for header in (data, b"\xac\xed\0" + b"password=Sekret1111"):
        content = reader.read(build_sample_message("{}", {"x-exception-message": as_byte_array(header)}))
        assert content.masked_value_count == 1
        assert MASK.encode() in content.export().properties
        assert b"1111" not in content.export().properties
        assert b"Sekret" not in content.export().properties


def test_binary_header_that_repeats_a_secret_is_masked() -> None:
    header = as_byte_array("Rejected Zébulon77".encode("cp1252"))
    message = build_sample_message('{"pwd": "Zébulon77"}', {"x-error": header})
    assert b"bulon" not in build_content_reader(*DEFAULT_RULES).read(message).export().properties


def test_harmless_data_in_an_undeclared_charset_keeps_its_bytes() -> None:
    data = "Zoë ordered 3 crêpes".encode("cp1252")
    message = build_sample_message(data, {"note": as_byte_array(data)})
    content = build_content_reader(*DEFAULT_RULES).read(message)
    assert (content.masked_value_count, content.export().body) == (0, data)


def test_utf8_that_is_labeled_utf16_is_hidden() -> None:
    message = build_sample_message("pwd=hunter22", content_type="text/plain; charset=utf-16")
    assert build_content_reader(*DEFAULT_RULES).read(message).export().body == MASK.encode()


@all_cases("encoding, label", [("utf-16", "utf-16"), ("utf-16-le", "utf-16"), ("utf-16-be", "utf-16be")])
def test_utf16_that_matches_its_label_is_masked_as_text(encoding: str, label: str) -> None:
    for text in ('{"city":"Köln","pwd":"hunter2"}', "<a><b>Köln</b><pwd>hunter2</pwd></a>", "id=7&pwd=hunter2"):
        message = build_sample_message(text.encode(encoding), content_type=f"text/plain; charset={label}")
        assert build_content_reader(*DEFAULT_RULES).read(message).body.data.decode() == text.replace("hunter2", MASK)


def test_embedded_json_in_the_wrong_encoding_is_masked() -> None:
    embedded = base64.b64encode(gzip.compress('{"pwd": "Zébulon77"}'.encode("latin-1"))).decode()
    masked = mask_json({"body": embedded, "error": "Rejected Zébulon77"}, *DEFAULT_RULES)
    assert masked == {"body": base64.b64encode(MASK.encode()).decode(), "error": f"Rejected {MASK}"}


def test_uninspectable_bodies_are_hidden() -> None:
    encoded = base64.b64encode(json.dumps(DOCUMENT).encode())
    for body in (pickle.dumps(DOCUMENT), encode_avro_invoice(SECRET), encoded, f"8=FIX.4.2\x0149={SECRET}"):
        content = build_content_reader(NAME).read(build_sample_message(body))
        assert (content.body.form, content.masked_message.body, content.masked_value_count) == (
            BodyForm.HIDDEN,
            MASK.encode(),
            1,
        )
    assert mask_json({"file": "plain"}, NAME) == {"file": "plain"}
    binary = build_content_reader(NAME).read(
        build_sample_message(msgspec.msgpack.encode({"file": b"\xff" + SECRET.encode()}))
    )
    assert binary.body.value == {"file": MASK}


def test_unreadable_properties_are_hidden() -> None:
    content = build_content_reader(NAME).read(RawMessage(b"", b"", b"\x20\x00" + SECRET.encode(), b"{}"))
    assert "Zebulon" not in dump_visible_content(content)


def test_message_with_nothing_to_mask_is_unchanged() -> None:
    for message in (
        build_sample_message('{ "price": 1.10, "a\\u00e9": 1 }', ERROR),
        build_sample_message(encode_protobuf_order(id=7), type="shop.Order"),
    ):
        content = build_content_reader(*PRESET_RULES).read(message)
        assert (content.export(), content.masked_value_count) == (message, 0)


def test_masking_keeps_other_fields_and_x_death_readable() -> None:
    death = {"queue": "orders", "reason": "rejected", "count": 2, "routing-keys": ["to.ada@example.com"]}
    message = build_sample_message(
        '{"reason": "orders", "price": 1.10}', {"x-death": [death], "x-first-death-queue": "orders"}
    )
    content = build_content_reader(("field", "reason"), ("detector", "email")).read(message)
    assert content.masked_message.body.decode() == f'{{"reason":"{MASK}","price":1.10}}'
    assert (content.failure_group.source_queue, content.masked_value_count) == ("orders", 2)
    assert (
        message_to_json(content.masked_message)["headers"]["x-death"]["value"][0]["value"]["reason"]["value"]
        == "rejected"
    )
    assert list(content.iter_body_fields()) == [("price", "1.10")]


def test_field_names_ignore_case_and_separators() -> None:
    document = {"CardNumber": 1, "a": [{"card-number": {"x": 1}}], "user.card_number": 1, "card": 1, "myToken": 1}
    expected = {"CardNumber": MASK, "a": [{"card-number": MASK}], "user.card_number": MASK, "card": 1, "myToken": MASK}
    assert mask_json(document, ("field", "card_number"), ("field", "*token")) == expected


@all_cases(
    "path, expected",
    [
        ("items.n", {"n": 0, "items": [{"n": MASK}, {"n": MASK}]}),
        ("$.items[*].n", {"n": 0, "items": [{"n": MASK}, {"n": MASK}]}),
        ("items[1]", {"n": 0, "items": [{"n": 1}, MASK]}),
        ("*.n", {"n": 0, "items": [{"n": MASK}, {"n": MASK}]}),
        ("n", {"n": MASK, "items": [{"n": 1}, {"n": 2}]}),
    ],
)
def test_path_rules_mask_matching_values(path: str, expected: object) -> None:
    assert mask_json({"n": 0, "items": [{"n": 1}, {"n": 2}]}, ("path", path)) == expected


def test_headers_and_properties_are_masked_by_name_and_path() -> None:
    message = build_sample_message("", {"X-Auth-Token": "a", "user": {"id": 5, "role": "b"}}, user_id="c")
    rules = ("field", "*token"), ("path", "headers.user.id"), ("path", "properties.user_id")
    exported = message_to_json(build_content_reader(*rules).read(message).masked_message)
    assert exported["headers"]["X-Auth-Token"]["value"] == exported["properties"]["user_id"] == MASK
    assert [field["value"] for field in exported["headers"]["user"]["value"].values()] == [MASK, "b"]


def test_user_id_stays_masked_in_the_header_that_a_replay_moves_it_to() -> None:
    message = build_sample_message("", {"x-warren-user-id": "billing"})
    exported = message_to_json(build_content_reader(("path", "properties.user_id")).read(message).masked_message)
    assert exported["headers"]["x-warren-user-id"]["value"] == MASK


def test_any_part_of_a_flattened_key_can_be_sensitive() -> None:
    document = {"customer.street[0]": "12 Main", "billing.card_holder[name]": "Bob Ray"}
    assert mask_json(document, *PRESET_RULES) == dict.fromkeys(document, MASK)


@all_cases("text", ["Ошибка", "订单处理失败", "第一个订单失败"])
def test_utf16_that_could_be_any_bytes_is_hidden_until_revealed(text: str) -> None:
    message = build_sample_message(text.encode("utf-16-le"), content_type="text/plain; charset=utf-16le")
    assert build_content_reader(NAME).read(message).body.form is BodyForm.HIDDEN
    assert build_content_reader().read(message).body.data.decode() == text


def test_path_rule_matches_a_header_name_with_dots() -> None:
    message = build_sample_message("", {"NServiceBus.User": "ada", "NServiceBus.Version": "9"})
    masked = build_content_reader(("path", "headers.NServiceBus.User")).read(message).masked_message
    assert [header["value"] for header in message_to_json(masked)["headers"].values()] == [MASK, "9"]


@all_cases("path", ["properties", "headers", "*", "[*]", "headers.*", "headers[0]", "properties.*"])
def test_broad_rules_do_not_mask_death_headers(path: str) -> None:
    message = build_sample_message(
        {"properties": {"a": 1}}, {"a": {"b": [1]}, "x-first-death-queue": "orders"}, message_id="m"
    )
    assert build_content_reader(("path", path)).read(message).failure_group.source_queue == "orders"


def test_redacted_field_is_masked_after_a_plain_field_of_the_same_name() -> None:
    value = [{"pin": 1}, {RedactedField("pin"): 2}]
    assert ValueMasker(Rules(DEFAULT_RULES)).mask_parts((value, ())) == [[{"pin": 1}, {"pin": MASK}]]
    assert value == [{"pin": 1}, {"pin": 2}]


@given(st.lists(st.sampled_from(HINT_PARTS)).map("".join))
def test_one_pass_finds_the_same_hints_as_a_search_for_each(text: str) -> None:
    assert set(list_hinted_detectors(text)) == {one for one in DETECTORS.values() if one.hint.search(text)}


@pytest.mark.parametrize(("depth", "form"), [(MAX_DEPTH + 1, BodyForm.JSON), (MAX_DEPTH + 2, BodyForm.TEXT)])
def test_json_is_parsed_up_to_its_depth_limit(depth: int, form: BodyForm) -> None:
    message = build_sample_message('{"a":' * (depth - 1) + "[1]" + "}" * (depth - 1))
    assert build_content_reader().read(message).body.form is form


def test_protobuf_fields_marked_debug_redact_are_masked() -> None:
    message = build_sample_message(encode_protobuf_order(customer={"pin": "1234"}), type="shop.Order")
    assert build_content_reader().read(message).body.value == {"customer": {"pin": "1234"}}
    assert build_content_reader(NAME).read(message).body.value == {"customer": {"pin": MASK}}


@all_cases(
    "text, expected",
    [
        ("to ada.l+x@mail.example.co.uk.", "to #."),
        ("/users?u=ada%40example.com&a=1", "/users?u=#&a=1"),
        ("4111 1111 1111 1111, 378282246310005, 5555-5555-5555-4444", "#, #, #"),
        ("pay DE89 3704 0044 0532 0130 00 or GB82WEST12345698765432", "pay # or #"),
        ("call +1 (415) 555-2671 about 078-05-1120", "call # about #"),
        ("amqp://app:s3cret@rabbit/ Bearer abc.def-12345", "amqp://#@rabbit/ Bearer #"),
        ("login(user=ada, password='a, \\'b')", "login(user=ada, password='#')"),
        ("password=ab;cd&e)f was refused", "password=# was refused"),
        ("Password=ab,cd;User Id=sa", "Password=#;User Id=sa"),
        ("[Login(password=ab),Order(id=1)]; retry", "[Login(password=#),Order(id=1)]; retry"),
        ("order 2024 4111 1111 1111 1111", "order 2024 #"),
        ("pay BE68 5390 0754 7034 100 EUR or MT84 MALT 0110 0001 2345 MTLC AST0 01S", "pay # 100 EUR or #"),
        ("amqp://app:p@ss1word@rabbit/", "amqp://#@rabbit/"),
        ("user%5Bfirst_name%5D=Ada&id=1", "user%5Bfirst_name%5D=#&id=1"),
        ("Key (phone_number)=(5551234567) already exists", "Key (phone_number)=(#) already exists"),
        ("Key (last_name, tenant_id)=(Smith, 4) already exists", "Key (last_name, tenant_id)=(#) already exists"),
        ("user[password][0]=hunter2&phone[]=5551234", "user[password][0]=#&phone[]=#"),
        ("Cookie: a=b; session=abc\nHost: shop", "Cookie: #\nHost: shop"),
        ("{'password': ['a]b', 'c'], 'id': 1}", "{'password': #, 'id': 1}"),
        ("{'email': None} 'NoneType' object", "{'email': #} 'NoneType' object"),
        ("def login(user, password):\n  check()", "def login(user, password):\n  check()"),
        ("order CUST-12345678 failed", "order # failed"),
        (
            "4111111111111112 at 1767225600000 on rabbit@node1, +01:00",
            "4111111111111112 at 1767225600000 on rabbit@node1, +01:00",
        ),
        (
            "InvalidTokenException: expired\n at A.b(Email.java:12)",
            "InvalidTokenException: expired\n at A.b(Email.java:12)",
        ),
    ],
)
def test_recommended_patterns_mask_sensitive_text(text: str, expected: str) -> None:
    assert build_content_reader(*PRESET_RULES, ("regex", r"CUST-\d{8}")).mask_text(text) == expected.replace("#", MASK)


def test_symfony_envelope_stays_readable() -> None:
    def encode_php_string(text: str) -> str:
        return f's:{len(text)}:"{text}";'

    envelope = (
        'O:36:"Symfony\\Component\\Messenger\\Envelope":2:{'
        + encode_php_string("\0ErrorDetailsStamp\0exceptionClass")
        + encode_php_string("App\\Failure")
        + encode_php_string("\0ErrorDetailsStamp\0exceptionMessage")
        + encode_php_string(f'App\\User "{SECRET}" not found')
        + encode_php_string("\0App\\Signup\0name")
        + encode_php_string(SECRET)
    )
    content = build_content_reader(NAME).read(
        build_sample_message(envelope.replace("\\", "\\\\").replace('"', '\\"').replace("\0", "\\0"))
    )
    assert "Zebulon" not in dump_visible_content(content)
    assert (
        extract_failure_details(content.masked_message.properties, content.masked_message.body).message
        == f'App\\User "{MASK}" not found'
    )


def test_array_elements_are_masked_in_json_text() -> None:
    reader = build_content_reader(("path", "[0][0]"))
    assert SECRET not in dump_visible_content(
        reader.read(build_sample_message(json.dumps([[SECRET, float("nan")], {}])))
    )
    assert not reader.read(build_sample_message("Order 7 failed")).masked_value_count


@all_cases("name", ["First Name", "first.name", "Invalid first_name"])
def test_masked_field_name_may_contain_spaces_and_dots(name: str) -> None:
    nested = {"Message": json.dumps({name: SECRET, "id": 7})}
    assert mask_json(nested, ("field", "first_name")) == {"Message": f'{{"{name}": "{MASK}", "id": 7}}'}


def test_concatenated_compressed_bodies_are_masked() -> None:
    lines = (b"id=7\n", f"name={SECRET}\n".encode())
    for encoding, compress in (("gzip", gzip.compress), ("zstd", zstandard.compress)):
        message = build_sample_message(b"".join(map(compress, lines)), content_encoding=encoding)
        assert build_content_reader(NAME).read(message).export().body.decode() == f"id=7\nname={MASK}\n"
