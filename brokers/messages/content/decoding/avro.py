"""Decodes Avro. fastavro parses the schemas and converts logical types.

The values are read here, because fastavro rejects a whole body for one bad value, and doesn't limit the number of
values: a few bytes can expand to an array of millions of nulls.
"""

import json
import struct
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any, Final

import fastavro
from fastavro.read import LOGICAL_READERS
from fastavro.schema import SchemaParseException, UnknownType

from brokers.messages.content.decoding.compression import decompress
from brokers.messages.content.decoding.values import (
    MAX_BYTES,
    TOO_LARGE,
    Cursor,
    DecodeBudget,
    DecodeError,
    SchemaError,
    decode_string,
    to_json_value,
)

CONTAINER_MAGIC: Final = b"Obj\x01"
_FIXED_SIZE: Final = {"boolean": struct.Struct("?"), "float": struct.Struct("<f"), "double": struct.Struct("<d")}
_CODECS: Final = {b"deflate": "raw-deflate", b"zstandard": "zstd"}
_SYNC_SIZE: Final = 16
_MAX_EMBEDDED_SCHEMA: Final = 128 << 10
_MAX_DECIMAL_BYTES: Final = 64
# Each record repeats its field names, so long names would multiply a body's size.
_NAME_CHARACTERS_PER_VALUE: Final = 64
# fastavro reports malformed schemas and values with all of these.
_ERRORS: Final = (ValueError, TypeError, LookupError, AttributeError, ArithmeticError, struct.error, RecursionError)


class AvroSchema:
    """Avro schemas that can refer to each other's named types. The constructor raises SchemaError."""

    def __init__(self, content: bytes) -> None:
        self._named: dict[str, Any] = {}
        self._roots: list[Any] = []
        try:
            self._parse_schemas(json.loads(content))
        except UnknownType as error:
            raise SchemaError(f"The type {error.name!r:.200} is not defined. Upload its file too.") from error
        except KeyError as error:
            raise SchemaError(f"The Avro schema is invalid: the attribute {error!s:.200} is missing.") from error
        except (SchemaParseException, *_ERRORS) as error:
            raise SchemaError(f"The Avro schema is invalid: {error!s:.200}") from error

    def _parse_schemas(self, pending: list[Any]) -> None:
        """Parse the schemas in dependency order."""
        while pending:
            waiting, missing = [], None
            for schema in pending:
                named = dict(self._named)
                try:
                    self._roots.append(fastavro.parse_schema(schema, named))
                    self._named = named
                except UnknownType as error:
                    waiting.append(schema)
                    missing = error
            if missing is not None and len(waiting) == len(pending):
                raise missing
            pending = waiting

    @property
    def types(self) -> list[str]:
        """The full names of all record types in the schemas."""
        return sorted(name for name, schema in self._named.items() if schema["type"] == "record")

    def decode(self, data: bytes, type_name: str) -> Any:
        """Decode one datum. Raises DecodeError."""
        return self._read_values(data, self._named[type_name], 1, DecodeBudget())[0]

    def decode_block(self, data: bytes, count: int, budget: DecodeBudget) -> list[Any]:
        """Decode one block of a container file. Raises DecodeError."""
        return self._read_values(data, self._roots[0], count, budget)

    def _read_values(self, data: bytes, schema: Any, count: int, budget: DecodeBudget) -> list[Any]:
        cursor = Cursor(data)
        try:
            values = [self._read_value(cursor, schema, budget, 0) for _ in range(count)]
        except _ERRORS as error:
            raise DecodeError("A value does not match its type in the schema.") from error
        cursor.expect_end()
        return values

    def _read_value(self, cursor: Cursor, schema: Any, budget: DecodeBudget, depth: int) -> Any:
        if isinstance(schema, list):
            budget.spend(0, depth)
            branch = schema[_read_union_index(cursor, len(schema))]
            return self._read_value(cursor, branch, budget, depth + isinstance(branch, list))
        if isinstance(schema, str):
            schema = self._named.get(schema) or {"type": schema}
        kind = schema["type"]
        budget.spend(1, depth)
        if kind in {"record", "error"}:
            budget.spend(sum(len(field["name"]) // _NAME_CHARACTERS_PER_VALUE for field in schema["fields"]))
            return {
                field["name"]: self._read_value(cursor, field["type"], budget, depth + 1) for field in schema["fields"]
            }
        if kind == "array":
            return [self._read_value(cursor, schema["items"], budget, depth + 1) for _ in _iter_item_indexes(cursor)]
        if kind == "map":
            keys = (cursor.read_bytes(_read_long(cursor)).decode(errors="replace") for _ in _iter_item_indexes(cursor))
            return {key: self._read_value(cursor, schema["values"], budget, depth + 1) for key in keys}
        return to_json_value(_apply_logical_type(_read_scalar(cursor, schema, budget), schema))


def _read_scalar(cursor: Cursor, schema: Mapping[str, Any], budget: DecodeBudget) -> Any:
    kind = schema["type"]
    if kind in {"int", "long"}:
        return _read_long(cursor)
    if kind == "enum":
        index = _read_long(cursor)
        if not 0 <= index < len(schema["symbols"]):
            return index
        budget.spend(len(schema["symbols"][index]) // _NAME_CHARACTERS_PER_VALUE)
        return schema["symbols"][index]
    if kind in {"string", "bytes", "fixed"}:
        data = cursor.read_bytes(schema["size"] if kind == "fixed" else _read_long(cursor))
        return decode_string(data) if kind == "string" else data
    return None if kind == "null" else _FIXED_SIZE[kind].unpack(cursor.read_bytes(_FIXED_SIZE[kind].size))[0]


def _apply_logical_type(value: Any, schema: Mapping[str, Any]) -> Any:
    """Convert a value to its logical type, such as a date. An invalid value keeps its underlying type."""
    name = schema.get("logicalType")
    convert: Any = LOGICAL_READERS.get(f"{schema['type']}-{name:.40}") if isinstance(name, str) else None
    if convert is None or (isinstance(value, bytes) and len(value) > _MAX_DECIMAL_BYTES):
        return value
    try:
        return convert(value, schema, None)
    except _ERRORS:
        return value


def _read_long(cursor: Cursor) -> int:
    number = cursor.read_varint()
    return (number >> 1) ^ -(number & 1)


def _read_union_index(cursor: Cursor, count: int) -> int:
    index = _read_long(cursor)
    if not 0 <= index < count:
        raise DecodeError(f"The union at byte {cursor.at - 1:,} does not match the schema.")
    return index


def _iter_item_indexes(cursor: Cursor) -> Iterator[int]:
    """Yield once for each item of an array or map."""
    while count := _read_long(cursor):
        if count < 0:
            cursor.read_varint()
        yield from range(abs(count))


def decode_container_file(data: bytes) -> Any:
    """Decode a container file with its embedded schema, to its only record or a list. Raises DecodeError."""
    cursor, budget, metadata = Cursor(data, len(CONTAINER_MAGIC)), DecodeBudget(), {}
    for _ in _iter_item_indexes(cursor):
        budget.spend()
        key = cursor.read_bytes(_read_long(cursor))
        metadata[key] = cursor.read_bytes(_read_long(cursor))
    cursor.skip(_SYNC_SIZE)
    schema_json, codec = metadata.get(b"avro.schema", b""), metadata.get(b"avro.codec", b"null")
    if len(schema_json) > _MAX_EMBEDDED_SCHEMA:
        raise DecodeError(f"The embedded schema is larger than {_MAX_EMBEDDED_SCHEMA >> 10} KiB.")
    if codec != b"null" and codec not in _CODECS:
        raise DecodeError("Only the deflate and zstandard codecs are supported.")
    schema, records, room = _parse_embedded_schema(schema_json), [], MAX_BYTES
    while cursor.remaining_bytes:
        # Setting up a decompressor costs as much as decoding several values.
        budget.spend(10)
        count, stored = _read_long(cursor), cursor.read_bytes(_read_long(cursor))
        cursor.skip(_SYNC_SIZE)
        block = decompress(stored, _CODECS[codec], room) if codec in _CODECS else stored
        if block is None:
            raise DecodeError("A block can't be decompressed.")
        room -= len(block)
        if room < 0:
            raise DecodeError(TOO_LARGE)
        records += schema.decode_block(block, count, budget)
    return records[0] if len(records) == 1 else records


@lru_cache(maxsize=16)
def _parse_embedded_schema(schema_json: bytes) -> AvroSchema:
    try:
        # fastavro skips validation of a schema that claims to be parsed already.
        if not schema_json.strip() or "__fastavro_parsed" in json.dumps(json.loads(schema_json)):
            raise DecodeError("The embedded schema is invalid.")
        return AvroSchema(b"[%b]" % schema_json)
    except (SchemaError, ValueError, RecursionError) as error:
        raise DecodeError("The embedded schema is invalid.") from error
