"""Decodes an AMQP 1.0 body that is not one binary or string."""

from typing import Any

from brokers.messages.content.decoding.values import MAX_BYTES, TOO_LARGE, DecodeBudget, DecodeError, to_json_value
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp10 import codec, sections


def decode_sections(data: bytes) -> Any:
    """Return the value of a single section, or a list of values. Raises DecodeError."""
    if len(data) > MAX_BYTES:
        raise DecodeError(TOO_LARGE)
    budget = DecodeBudget()
    try:
        values = [_decode(section.value, budget, 0) for section in sections.iter_sections(data)]
    except CodecError as error:
        raise DecodeError(str(error)) from error
    return values[0] if len(values) == 1 else values


def join_data_sections(data: bytes) -> bytes | None:
    """Return the one body that several data sections make up, or None if there are other sections."""
    try:
        found = list(sections.iter_sections(data))
    except CodecError:
        return None
    is_data = all(one.code == sections.DATA and one.value[0] & ~codec.WIDE == codec.BINARY for one in found)
    return b"".join([codec.get_bytes(one.value) for one in found]) if is_data else None


def _decode(encoded: bytes, budget: DecodeBudget, depth: int) -> Any:
    budget.spend(1, depth)
    code = encoded[0]
    if not code:
        descriptor, value = (_decode(part, budget, depth + 1) for part in codec.split_described(encoded))
        return {"descriptor": descriptor, "value": value}
    if code not in codec.LISTS and code not in codec.MAPS:
        return to_json_value(codec.decode(encoded))
    items = [_decode(item, budget, depth + 1) for item in codec.list_items(encoded)]
    if code in codec.LISTS:
        return items
    fields = dict(zip(map(str, items[::2]), items[1::2], strict=True))
    if 2 * len(fields) < len(items):
        # Masking must see every value.
        raise DecodeError("A map has a key twice.")
    return fields
