"""Decodes management API JSON into structs, tolerating unexpected values.

The broker's JSON has quirks, such as `"auto_delete": "undefined"`, "infinity" in place of a number, and invalid UTF-8.
One bad field must not invalidate a whole list, so only the fields that don't match their types are dropped.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Any

import msgspec

from brokers.rabbitmq.management.structs import ApiStruct

# Very deeply nested JSON raises RecursionError.
_FAULTS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_UNFIT = object()


class MalformedError(Exception):
    """A response has the wrong structure. It is `invalid` if it isn't JSON, and `truncated` if it ends early."""

    def __init__(self, reason: str, *, truncated: bool = False, invalid: bool = False) -> None:
        super().__init__(reason)
        self.truncated, self.invalid = truncated, invalid


# Matches an escaped NUL in JSON, but not an escaped backslash followed by "u0000".
_NUL = re.compile(rb"(?<!\\)((?:\\\\)*)\\u0000")


def decode_list[S: ApiStruct](body: bytes | msgspec.Raw, shape: type[S]) -> list[S]:
    """Decode a JSON list of objects, skipping items that aren't objects. Raises MalformedError."""
    body = _replace_nul_characters(body)
    try:
        structs: list[S] = _get_list_decoder(shape).decode(body)
    except _FAULTS:
        raws = _parse_json(_replace_invalid_utf8(bytes(body)), list[msgspec.Raw])
        return [struct for struct in (_decode_leniently(raw, shape) for raw in raws) if struct is not None]
    return structs


def decode_object[S: ApiStruct](body: bytes | msgspec.Raw, shape: type[S]) -> S:
    """Decode one JSON object. Raises MalformedError."""
    body = _replace_nul_characters(body)
    try:
        struct: S = _get_decoder(shape).decode(body)
    except _FAULTS:
        raw = _parse_json(_replace_invalid_utf8(bytes(body)), msgspec.Raw)
        lenient = _decode_leniently(raw, shape)
        if lenient is None:
            raise MalformedError("expected a JSON object") from None
        return lenient
    return struct


def _decode_leniently[S: ApiStruct](raw: msgspec.Raw, shape: type[S]) -> S | None:
    """Decode an object, dropping fields that don't match their types. Return None if it isn't an object."""
    try:
        return msgspec.json.decode(raw, type=shape)
    except _FAULTS:
        pass  # fall back to decoding field by field
    try:
        fields = msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
    except _FAULTS:
        return None
    fitting: dict[str, Any] = {}
    for field in msgspec.structs.fields(shape):
        if field.encode_name in fields:
            value = _decode_field(fields[field.encode_name], field.type)
            if value is not _UNFIT:
                fitting[field.name] = value
    return shape(**fitting)


def _decode_field(raw: msgspec.Raw, kind: Any) -> Any:
    try:
        return msgspec.json.decode(raw, type=kind)
    except _FAULTS:
        pass  # fall back to decoding any nested structs leniently
    single, several = _get_nested_struct_types(kind)
    struct = _decode_leniently(raw, single) if single is not None else None
    if struct is not None:
        return struct
    if several is None:
        return _UNFIT
    try:
        return decode_list(raw, several)
    except MalformedError:
        return _UNFIT


@cache
def _get_nested_struct_types(kind: Any) -> tuple[type[ApiStruct] | None, type[ApiStruct] | None]:
    """Return (A, B) for an annotation such as `A | list[B]`. Either is None if there is no such struct type."""
    kinds = getattr(kind, "__args__", ())
    lists = [inside for member in kinds if getattr(member, "__origin__", None) is list for inside in member.__args__]
    return _find_struct_type(kinds), _find_struct_type(lists)


def _find_struct_type(kinds: Iterable[Any]) -> type[ApiStruct] | None:
    return next((member for member in kinds if isinstance(member, type) and issubclass(member, ApiStruct)), None)


def _replace_nul_characters(body: bytes | msgspec.Raw) -> bytes | msgspec.Raw:
    """Replace each NUL with U+FFFD, because RabbitMQ allows NUL in names but PostgreSQL can't store it.

    A `msgspec.Raw` value is returned unchanged, because it comes from a response that was already cleaned.
    """
    return _NUL.sub(rb"\1\\ufffd", body) if isinstance(body, bytes) and b"\\u0000" in body else body


def _replace_invalid_utf8(body: bytes) -> bytes:
    return body.decode("utf-8", "replace").encode()


def _parse_json(body: bytes, kind: Any) -> Any:
    try:
        return msgspec.json.decode(body, type=kind)
    except _FAULTS as error:
        invalid = not isinstance(error, msgspec.ValidationError)
        raise MalformedError(str(error), truncated="truncated" in str(error), invalid=invalid) from None


@cache
def _get_decoder(shape: type[ApiStruct]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(shape)


@cache
def _get_list_decoder(shape: type[ApiStruct]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(list[shape])  # type: ignore[valid-type]
