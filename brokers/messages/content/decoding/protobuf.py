"""Decodes Protobuf, using field names if there is a descriptor set and field numbers otherwise."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from importlib import import_module
from typing import Any, Final

import numpy as np
from google.protobuf import descriptor_pb2, descriptor_pool, empty_pb2, message_factory, unknown_fields
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError as ProtobufError
from google.protobuf.message import Message

from brokers.messages.content.decoding.values import (
    Binary,
    Cursor,
    DecodeBudget,
    DecodeError,
    RedactedField,
    SchemaError,
    UnknownField,
    decode_string,
    is_plain_text,
    to_json_value,
)

_VARINT, _FIXED64, _BYTES, _START_GROUP, _END_GROUP, _FIXED32 = range(6)
_WELL_KNOWN: Final = {
    f"google/protobuf/{name}.proto": f"google.protobuf.{name}_pb2"
    for name in ("any", "descriptor", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers")
}
_AS_TEXT: Final = frozenset({"google.protobuf.Timestamp", "google.protobuf.Duration"})
_WRAPPER_FILES: Final = frozenset({"google/protobuf/wrappers.proto", "google/protobuf/struct.proto"})
# The library allocates every field of a message, even if the message is empty.
_FIELDS_PER_VALUE: Final = 64
# An Any, or a nested field without a schema, is copied to be parsed. A deep body would multiply its size.
_MAX_COPIED_BYTES: Final = 8 << 20
_TO_ASCII: Final = bytes(range(128)) * 2
_INVALID: Final = "The body is not a valid Protobuf message."


class ProtobufSchema:
    """The message types in a descriptor set. The constructor raises SchemaError."""

    def __init__(self, content: bytes) -> None:
        try:
            files = descriptor_pb2.FileDescriptorSet.FromString(content).file
        except ProtobufError as error:
            raise SchemaError("The file is not a Protobuf descriptor set.") from error
        self._pool = descriptor_pool.DescriptorPool()
        self._files = {file.name: file for file in files}
        added: set[str] = set()
        try:
            for name in self._files:
                self._add_file(name, added)
        except (TypeError, RecursionError) as error:
            raise SchemaError(f"The descriptor set is invalid: {error!s:.200}") from error

    def _add_file(self, name: str, added: set[str]) -> None:
        if name in added:
            return
        added.add(name)
        file = self._files.get(name)
        if file is None and name in _WELL_KNOWN:
            file = descriptor_pb2.FileDescriptorProto.FromString(
                import_module(_WELL_KNOWN[name]).DESCRIPTOR.serialized_pb
            )
        if file is None:
            raise SchemaError(f"The import {name!r:.200} is missing. Run protoc with --include_imports.")
        for dependency in file.dependency:
            self._add_file(dependency, added)
        self._pool.Add(file)

    @property
    def types(self) -> list[str]:
        """The full names of all message types, except the built-in `google.protobuf` types."""
        own = (file for file in self._files.values() if not file.name.startswith("google/protobuf/"))
        return sorted(name for file in own for name in _iter_type_names(file.package, file.message_type))

    def decode(self, data: bytes, type_name: str) -> Any:
        """Return JSON values. Fields that are not in the schema use their number as the key. Raises DecodeError."""
        try:
            return _ProtobufConverter().parse(data, self._pool.FindMessageTypeByName(type_name), 0)
        except (ProtobufError, UnicodeDecodeError) as error:
            raise DecodeError("The body does not match the message type.") from error


def _iter_type_names(scope: str, messages: Iterable[descriptor_pb2.DescriptorProto]) -> Iterator[str]:
    for message in messages:
        if not message.options.map_entry:
            name = f"{scope}.{message.name}" if scope else message.name
            yield name
            yield from _iter_type_names(name, message.nested_type)


def decode_without_schema(data: bytes) -> Any:
    """Decode a Protobuf message without a schema, using field numbers as keys. Raises DecodeError."""
    try:
        return _ProtobufConverter().parse(data, empty_pb2.Empty.DESCRIPTOR, 0)
    except ProtobufError as error:
        raise DecodeError(_INVALID) from error


class _ProtobufConverter:
    """Converts one body to JSON values. Google's `json_format` drops unknown fields and quotes 64-bit integers."""

    def __init__(self) -> None:
        self._wire = DecodeBudget()
        self._values = DecodeBudget()
        self._copies = 0
        # The library rejects a whole message for one invalid string, so it is given an ASCII placeholder instead.
        self._invalid_strings: dict[tuple[Any, str], Binary] = {}
        self._placeholders: dict[int, bytes] = {}

    def parse(self, data: bytes, descriptor: Any, depth: int) -> Any:
        self._placeholders = {}
        self._check_fields_against_limits(Cursor(data), len(data), descriptor, depth)
        if self._placeholders:
            patched = bytearray(data)
            for at, placeholder in self._placeholders.items():
                patched[at : at + len(placeholder)] = placeholder
            data = bytes(patched)
        return self._convert_message(message_factory.GetMessageClass(descriptor).FromString(data), depth)

    def _check_string(self, field: Any, data: bytes, at: int) -> None:
        if isinstance(value := decode_string(data), Binary):
            self._placeholders[at] = data.translate(_TO_ASCII)
            self._invalid_strings[field, self._placeholders[at].decode()] = value

    def _check_fields_against_limits(
        self, cursor: Cursor, end: int, descriptor: Any, depth: int, *, in_group: bool = False
    ) -> None:
        fields = descriptor.fields_by_number if descriptor else {}
        self._wire.spend(len(fields) // _FIELDS_PER_VALUE, depth)
        while cursor.at < end:
            number, wire_type = divmod(cursor.read_varint(), 8)
            if wire_type == _END_GROUP and in_group:
                return
            if not 0 < number < 1 << 29 or wire_type == _END_GROUP or wire_type > _FIXED32:
                raise DecodeError(f"Byte {cursor.at - 1:,} is not a Protobuf field tag.")
            self._wire.spend()
            nested = fields[number].message_type if number in fields else None
            if wire_type == _VARINT:
                cursor.read_varint()
            elif wire_type == _START_GROUP:
                self._check_fields_against_limits(cursor, end, nested, depth + 1, in_group=True)
            elif wire_type == _BYTES:
                size = cursor.read_varint()
                cursor.skip(size)
                if nested is not None:
                    self._check_fields_against_limits(
                        Cursor(cursor.data, cursor.at - size), cursor.at, nested, depth + 1
                    )
                elif number in fields and fields[number].type == FieldDescriptor.TYPE_STRING:
                    self._check_string(fields[number], cursor.data[cursor.at - size : cursor.at], cursor.at - size)
            else:
                cursor.skip(8 if wire_type == _FIXED64 else 4)

    def _convert_message(self, message: Any, depth: int) -> Any:
        descriptor = message.DESCRIPTOR
        unknown = self._convert_unknown_fields(unknown_fields.UnknownFieldSet(message), depth)
        if descriptor.full_name.startswith("google.protobuf.") and not unknown:
            # An invalid timestamp, or an Any that is damaged or of an unknown type, is shown with its plain fields.
            with suppress(ValueError, KeyError, OverflowError):
                return self._convert_well_known_type(message, depth)
        self._values.spend(len(descriptor.fields) // _FIELDS_PER_VALUE, depth)
        return {
            _get_field_key(field): self._convert_field(field, value, depth + 1) for field, value in message.ListFields()
        } | unknown

    def _convert_well_known_type(self, message: Any, depth: int) -> Any:
        descriptor = message.DESCRIPTOR
        if descriptor.full_name in _AS_TEXT:
            return message.ToJsonString()
        if descriptor.full_name == "google.protobuf.Any" and self._count_bytes_against_copy_limit(message.value):
            packed = descriptor.file.pool.FindMessageTypeByName(message.type_url.rpartition("/")[2])
            try:
                value = self.parse(message.value, packed, depth + 1)
            except (DecodeError, ProtobufError) as error:
                raise ValueError(_INVALID) from error
            return {"@type": packed.full_name, **(value if isinstance(value, dict) else {"value": value})}
        if descriptor.file.name not in _WRAPPER_FILES:
            raise KeyError(descriptor.full_name)
        name = message.WhichOneof("kind") if descriptor.oneofs else descriptor.fields[0].name
        if name in {None, "null_value"}:
            return None
        return self._convert_field(descriptor.fields_by_name[name], getattr(message, name), depth)

    def _convert_field(self, field: Any, value: Any, depth: int) -> Any:
        if not field.is_repeated:
            return self._convert_value(field, value, depth)
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            member = field.message_type.fields_by_name["value"]
            key_field = field.message_type.fields_by_name["key"]
            return {
                str(self._invalid_strings.get((key_field, key), key)): self._convert_value(member, value[key], depth)
                for key in sorted(value)
            }
        return [self._convert_value(field, member, depth) for member in value]

    def _convert_value(self, field: Any, value: Any, depth: int) -> Any:
        self._values.spend(1, depth)
        if isinstance(value, Message):
            return self._convert_message(value, depth)
        if field.enum_type is not None and value in field.enum_type.values_by_number:
            return field.enum_type.values_by_number[value].name
        if field.type == FieldDescriptor.TYPE_FLOAT:
            # NumPy prints the fewest digits that identify a 32-bit float.
            return to_json_value(float(str(np.float32(value))))
        return to_json_value(self._invalid_strings.get((field, value), value))

    def _convert_unknown_fields(self, fields: Any, depth: int) -> dict[str, Any]:
        found: dict[int, list[Any]] = {}
        for field in fields:
            self._values.spend(1, depth)
            value = field.data
            if field.wire_type == _START_GROUP:
                value = self._convert_unknown_fields(value, depth + 1)
            elif field.wire_type == _BYTES:
                value = self._guess_field_value(value, depth + 1)
            found.setdefault(field.field_number, []).append(value)
        return {UnknownField(f"#{number}"): each[0] if len(each) == 1 else each for number, each in found.items()}

    def _guess_field_value(self, data: bytes, depth: int) -> Any:
        """Decode a length-delimited field as text, a message or bytes. The wire format doesn't record which it is."""
        # A line feed is also the tag of field 1.
        is_text = is_plain_text(data) and not data.startswith(b"\n")
        if not is_text and self._count_bytes_against_copy_limit(data):
            with suppress(DecodeError, ProtobufError):
                return self.parse(data, empty_pb2.Empty.DESCRIPTOR, depth)
        return data.decode() if is_plain_text(data) else to_json_value(data)

    def _count_bytes_against_copy_limit(self, data: bytes) -> bool:
        self._copies += len(data)
        return self._copies <= _MAX_COPIED_BYTES


@lru_cache(maxsize=4096)
def _get_field_key(field: Any) -> str:
    return RedactedField(field.name) if field.GetOptions().debug_redact else str(field.name)
