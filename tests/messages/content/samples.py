"""Schemas, and bodies written by the real Protobuf and Avro libraries."""

import datetime as dt
import io
import json
from decimal import Decimal
from functools import cache
from typing import Any

import fastavro
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from brokers.messages.content.decoding.selection import Decoder, Decoders
from brokers.messages.content.masking.presets import DEFAULT_RULES, PERSONAL_DATA_RULES
from brokers.messages.content.masking.rules import Rules
from brokers.messages.content.models import BodyFormat
from brokers.messages.content.reading import ContentReader
from brokers.messages.content.settings import ContentSettings, parse_schema
from brokers.messages.content.uploads import read_uploaded_schema
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json

PRESET_RULES = (*DEFAULT_RULES, *PERSONAL_DATA_RULES)
# The files as a browser uploads them, without the folder in the import path.
PROTO_FILES = {
    "order.proto": b"""
        syntax = "proto3";
        package shop;
        import "shop/common/customer.proto";
        import "google/protobuf/any.proto";
        import "google/protobuf/struct.proto";
        import "google/protobuf/timestamp.proto";
        message Order {
          enum Status { NEW = 0; PAID = 1; }
          int64 id = 1;
          Customer customer = 2;
          repeated sint32 changes = 3;
          Status status = 4;
          map<string, float> prices = 5;
          google.protobuf.Timestamp placed_at = 6;
          google.protobuf.Any payer = 7;
          google.protobuf.Struct extra = 8;
          repeated Order parts = 9;
          string error = 10;
        }""",
    "customer.proto": b"""
        syntax = "proto3";
        package shop;
        message Customer { string name = 1; string pin = 2 [debug_redact = true]; bytes photo = 3; }""",
}
AVRO_CUSTOMER = {"type": "record", "name": "billing.Customer", "fields": [{"name": "name", "type": "string"}]}
AVRO_INVOICE = {
    "type": "record",
    "name": "billing.Invoice",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "customer", "type": "billing.Customer"},
        {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "due", "type": {"type": "int", "logicalType": "date"}},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["OPEN", "PAID"]}},
        {"name": "tags", "type": {"type": "map", "values": ["null", "double"]}},
        {"name": "gaps", "type": {"type": "array", "items": "null"}},
        {"name": "previous", "type": ["null", "billing.Invoice"]},
    ],
}
AVRO_FILES = {"invoice.avsc": json.dumps(AVRO_INVOICE).encode(), "customer.avsc": json.dumps(AVRO_CUSTOMER).encode()}


@cache
def build_descriptor_set() -> bytes:
    return read_uploaded_schema(PROTO_FILES).content


@cache
def _build_descriptor_pool() -> descriptor_pool.DescriptorPool:
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(build_descriptor_set()).file:
        pool.Add(file)
    return pool


def encode_protobuf_order(**fields: Any) -> bytes:
    order = message_factory.GetMessageClass(_build_descriptor_pool().FindMessageTypeByName("shop.Order"))()
    return json_format.ParseDict(fields, order, descriptor_pool=_build_descriptor_pool()).SerializeToString()


def encode_avro_invoice(name: str = "Ada", *, codec: str = "") -> bytes:
    """Return a single Avro datum, or a container file if `codec` is given."""
    named: dict[str, Any] = {}
    fastavro.parse_schema(AVRO_CUSTOMER, named)
    schema = fastavro.parse_schema(AVRO_INVOICE, named)
    invoice = {"id": 7, "customer": {"name": name}, "total": Decimal("19.90"), "due": dt.date(2026, 3, 1)}
    invoice |= {"state": "PAID", "tags": {"vat": 0.19}, "gaps": [None], "previous": None}
    stream = io.BytesIO()
    if codec:
        inline = json.dumps(AVRO_INVOICE).replace('"billing.Customer"', json.dumps(AVRO_CUSTOMER))
        fastavro.writer(stream, json.loads(inline), [invoice], codec=codec, sync_marker=bytes(16))
    else:
        fastavro.schemaless_writer(stream, schema, invoice)
    return stream.getvalue()


def build_sample_message(
    body: bytes | str | dict[str, Any], headers: dict[str, Any] | None = None, **properties: str
) -> RawMessage:
    envelope = message_from_json({"routing_key": "order.placed", "properties": properties, "headers": headers})
    text = json.dumps(body) if isinstance(body, dict) else body
    return RawMessage(b"", envelope.routing_key, envelope.properties, text.encode() if isinstance(text, str) else text)


@cache
def build_content_reader(*rules: tuple[str, str]) -> ContentReader:
    """Return a reader with both sample schemas and these masking rules, without a database."""
    by_type = {}
    for upload in (read_uploaded_schema({"shop.pb": build_descriptor_set()}), read_uploaded_schema(AVRO_FILES)):
        schema = parse_schema(upload.format, upload.content)
        by_type |= {name: Decoder(BodyFormat(upload.format), schema, name) for name in upload.types}
    return ContentReader(ContentSettings(Decoders((), by_type), Rules(rules)))
