"""Managing schemas, decoding rules and masking rules."""

import base64
import json

import cbor2
import pytest
from django.core.files.uploadedfile import SimpleUploadedFile

from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.models import BodySchema, MaskingRule
from brokers.messages.content.reading import load_content_reader
from dashboard.accounts.models import AuditEntry, Role, User
from tests.messages.content.conftest import make_api_caller
from tests.messages.content.samples import (
    AVRO_FILES,
    PRESET_RULES,
    PROTO_FILES,
    build_descriptor_set,
    build_sample_message,
    encode_avro_invoice,
    encode_protobuf_order,
)
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import Page, signed_in


def test_masking_rules_are_added_tested_and_deleted(admin: User) -> None:
    page = Page.open(signed_in(admin), "/settings/messages")
    assert "Card numbers" in page.text
    assert "Email addresses" not in page.text
    versions = {load_content_reader().version}
    page = page.press("Mask personal data")
    assert tuple(MaskingRule.objects.values_list("kind", "pattern")) == PRESET_RULES
    assert "Mask personal data" not in page.text
    form = page.follow("Add masking rule…")
    for kind, pattern, error in (
        ("regex", "(?<=a)b", "not valid RE2"),
        ("regex", "a*", "matches empty text"),
        ("path", "a..b", "Enter a path"),
        ("field", "", "Enter a field name"),
        ("detector:email", "", "already exists"),
    ):
        assert error in form.press("Add rule", kind=kind, pattern=pattern).text
    page = form.press("Add rule", kind="path", pattern="customer.name")
    versions.add(load_content_reader().version)
    assert "2 values masked" in page.press("Test", sample='{"customer": {"name": "Ada"}, "to": "a@b.io"}').text
    page.follow("Delete… rule customer.name").press("Delete masking rule")
    assert len(versions | {load_content_reader().version}) == 3
    assert AuditEntry.objects.filter(action__startswith="masking_rule", outcome="done").count() == 3


def test_uploaded_proto_files_are_used_for_decoding(admin: User) -> None:
    page = Page.open(signed_in(admin), "/settings/messages")
    files = [SimpleUploadedFile(name, content) for name, content in PROTO_FILES.items()]
    assert "Select at least one file" in page.follow("Upload schema…").press("Upload").text
    page = page.follow("Upload schema…").press("Upload", files=files)
    assert "order.proto Protobuf shop.Customer, shop.Order" in page.text
    body = encode_protobuf_order(id=7)
    assert load_content_reader().read(build_sample_message(body, type="shop.Order")).body.value == {"id": 7}
    assert load_content_reader("orders.dlq").read(build_sample_message(body)).body.value == {"#1": 7}
    decoder = json.dumps(["protobuf", "order.proto", "shop.Order"])
    page = page.follow("Add decoding rule…").press("Add rule", pattern="orders*", decoder=decoder)
    assert load_content_reader("orders.dlq").read(build_sample_message(body)).body.value == {"id": 7}
    assert load_content_reader("dead").read(
        build_sample_message(body, {"x-first-death-queue": "orders"})
    ).body.value == {"id": 7}
    assert load_content_reader("orders.dlq").read(build_sample_message({"id": 8})).body.value == {"id": 8}
    assert "Delete the rules first" in page.follow("Delete schema order.proto").press("Delete schema").text
    page = page.follow("Delete… rule orders*").press("Delete decoding rule")
    assert "Schemas 0" in page.follow("Delete schema order.proto").press("Delete schema").text


def test_api_manages_schemas_and_rules(admin: User) -> None:
    call = make_api_caller(admin)
    avro = {name: content.decode() for name, content in AVRO_FILES.items()}
    descriptors = {"shop.pb": {"base64": base64.b64encode(build_descriptor_set()).decode()}}
    assert call("POST", "/schemas", {"name": "billing", "files": avro}).json()["format"] == "avro"
    assert call("POST", "/schemas", {"name": "shop", "files": descriptors}).json()["format"] == "protobuf"
    invoice = {"format": "avro", "schema_name": "billing", "type": "billing.Invoice"}
    for rule in (
        {"match": "queue", "pattern": "*", "format": "cbor"},
        {"match": "content_type", "pattern": "application/vnd.invoice*", **invoice},
        {"match": "message_type", "pattern": "invoice.*", **invoice},
    ):
        assert call("POST", "/decoding-rules", rule).status_code == 201
    wrong = {"match": "queue", "pattern": "x", **invoice, "type": "shop.Order"}
    assert call("POST", "/decoding-rules", wrong).json()["errors"].keys() == {"type"}
    assert "Delete the rule first" in call("POST", "/schemas", {"name": "billing", "files": descriptors}).text
    assert BodySchema.objects.get(name="billing").format == "avro"
    added = call("POST", "/masking-rules", {"kind": "field", "pattern": "name"}).json()
    reader = load_content_reader("any")
    for properties in ({"type": "invoice.sent"}, {"content_type": "application/vnd.invoice; v=2"}):
        assert reader.read(build_sample_message(encode_avro_invoice(), **properties)).body.value["customer"] == {
            "name": MASK
        }
    assert reader.read(build_sample_message(cbor2.dumps([1]))).body.format == "CBOR"
    assert [call("GET", path).json()["total"] for path in ("/schemas", "/decoding-rules", "/masking-rules")] == [
        2,
        3,
        1 + len(DEFAULT_RULES),
    ]
    assert call("DELETE", f"/masking-rules/{added['id']}").status_code == 204
    assert MaskingRule.objects.count() == len(DEFAULT_RULES)


@pytest.mark.django_db
def test_administrator_of_one_broker_cannot_change_rules() -> None:
    rule = MaskingRule.objects.create(kind="field", pattern="name")
    user = make_user("local", (Role.ADMINISTRATOR, make_broker()))
    call = make_api_caller(user)
    responses = [
        signed_in(user).post(f"/settings/masking/{rule.pk}/delete"),
        call("DELETE", f"/masking-rules/{rule.pk}"),
        call("POST", "/masking-rules/recommended"),
        call("POST", "/schemas", {"name": "a", "files": {}}),
        call("POST", "/decoding-rules", {"match": "queue", "pattern": "*", "format": "cbor"}),
    ]
    assert {response.status_code for response in responses} == {403}
    assert list(MaskingRule.objects.all())[len(DEFAULT_RULES) :] == [rule]
