"""JSON of the management API into structs: fast where it is as expected, field by field where it is not.

The broker's JSON has oddities (`"auto_delete": "undefined"`, "infinity" where a number belongs, text that is not
UTF-8). One odd field must not cost a whole list: an item that does not fit loses its unfitting fields only.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from typing import Any, TypeVar

import msgspec

from brokers.rabbitmq.structs import ApiStruct

S = TypeVar("S", bound=ApiStruct)

# RecursionError: JSON that is nested thousands of times.
_FAULTS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_UNFIT = object()


class MalformedError(Exception):
    """The text is not JSON (`invalid`), or not of the expected outline; `truncated` where it ends too early."""

    def __init__(self, reason: str, *, truncated: bool = False, invalid: bool = False) -> None:
        super().__init__(reason)
        self.truncated, self.invalid = truncated, invalid


# A NUL in JSON, behind backslashes that are none of its own.
_NUL = re.compile(rb"(?<!\\)((?:\\\\)*)\\u0000")


def decode_list(body: bytes | msgspec.Raw, shape: type[S]) -> list[S]:
    """Decode a JSON list of objects. Raises MalformedError; items that are no objects are left out."""
    body = _storable(body)
    try:
        structs: list[S] = _list_decoder(shape).decode(body)
    except _FAULTS:
        raws = _parse(_repaired(bytes(body)), list[msgspec.Raw])
        return [struct for struct in (_lenient(raw, shape) for raw in raws) if struct is not None]
    return structs


def decode_one(body: bytes | msgspec.Raw, shape: type[S]) -> S:
    """Decode one JSON object. Raises MalformedError."""
    body = _storable(body)
    try:
        struct: S = _decoder(shape).decode(body)
    except _FAULTS:
        raw = _parse(_repaired(bytes(body)), msgspec.Raw)
        lenient = _lenient(raw, shape)
        if lenient is None:
            raise MalformedError("expected a JSON object") from None
        return lenient
    return struct


def _lenient(raw: msgspec.Raw, shape: type[S]) -> S | None:
    """Return what fits of an object, field by field; None where it is none."""
    try:
        return msgspec.json.decode(raw, type=shape)
    except _FAULTS:
        pass  # below, field by field
    try:
        fields = msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
    except _FAULTS:
        return None
    fitting: dict[str, Any] = {}
    for field in msgspec.structs.fields(shape):
        if field.encode_name in fields:
            value = _field(fields[field.encode_name], field.type)
            if value is not _UNFIT:
                fitting[field.name] = value
    return shape(**fitting)


def _field(raw: msgspec.Raw, kind: Any) -> Any:
    try:
        return msgspec.json.decode(raw, type=kind)
    except _FAULTS:
        pass  # below, what fits of the structs in it
    single, several = _nested(kind)
    struct = _lenient(raw, single) if single is not None else None
    if struct is not None:
        return struct
    if several is None:
        return _UNFIT
    try:
        return decode_list(raw, several)
    except MalformedError:
        return _UNFIT


@cache
def _nested(kind: Any) -> tuple[type[ApiStruct] | None, type[ApiStruct] | None]:
    """Return the struct that a field holds, and the one that it holds a list of."""
    kinds = getattr(kind, "__args__", ())
    lists = [inside for member in kinds if getattr(member, "__origin__", None) is list for inside in member.__args__]
    return _struct(kinds), _struct(lists)


def _struct(kinds: Iterable[Any]) -> type[ApiStruct] | None:
    return next((member for member in kinds if isinstance(member, type) and issubclass(member, ApiStruct)), None)


def _storable(body: bytes | msgspec.Raw) -> bytes | msgspec.Raw:
    """Return the text with U+FFFD for each NUL: RabbitMQ takes names that have one, and PostgreSQL stores none.

    What is a part of an answer (Raw) was so treated with it.
    """
    return _NUL.sub(rb"\1\\ufffd", body) if isinstance(body, bytes) and b"\\u0000" in body else body


def _repaired(body: bytes) -> bytes:
    """Return the text with what is not UTF-8 replaced."""
    return body.decode("utf-8", "replace").encode()


def _parse(body: bytes, kind: Any) -> Any:
    try:
        return msgspec.json.decode(body, type=kind)
    except _FAULTS as error:
        invalid = not isinstance(error, msgspec.ValidationError)
        raise MalformedError(str(error), truncated="truncated" in str(error), invalid=invalid) from None


@cache
def _decoder(shape: type[ApiStruct]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(shape)


@cache
def _list_decoder(shape: type[ApiStruct]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(list[shape])  # type: ignore[valid-type]
