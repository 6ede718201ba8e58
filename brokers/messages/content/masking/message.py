"""Masks a whole message: its routing key, properties, headers and body."""

import re
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.core.text.field_names import normalize_field_name
from brokers.messages.content.decoding.body import Body, BodyForm
from brokers.messages.content.decoding.compression import decompress
from brokers.messages.content.decoding.values import (
    MAX_BYTES,
    UnknownField,
    encode_json,
    has_control_characters,
    is_plain_text,
    to_json_value,
)
from brokers.messages.content.masking.coverage import (
    has_duplicate_keys,
    list_possible_texts,
    list_readable_texts,
    must_hide_body,
    replace_readable_texts,
)
from brokers.messages.content.masking.pairs import SplitObject
from brokers.messages.content.masking.rules import MASK, Path, Rules
from brokers.messages.content.masking.text import TooComplexError
from brokers.messages.content.masking.values import ValueMasker, has_sensitive_text
from brokers.rabbitmq.amqp import properties as codec
from brokers.rabbitmq.amqp.fields import CodecError, Field, Table
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.amqp10.message import update_original
from brokers.rabbitmq.amqp10.sections import SECTION_NAMES
from brokers.rabbitmq.dead_letters.deaths import FIRST_USER

_TEXT_PROPERTIES: Final = ("correlation_id", "reply_to", "message_id", "type", "user_id", "app_id", "cluster_id")
# RabbitMQ's own headers name only queues, exchanges and reasons, apart from the routing keys in x-death.
_BROKER_HEADERS: Final = frozenset(
    {b"x-%b-death-%b" % (when, what) for when in (b"first", b"last") for what in (b"queue", b"reason", b"exchange")}
    | {b"x-delivery-count", b"x-acquired-count"}
)
_HISTORY_HEADERS: Final = frozenset({b"x-death", b"x-opt-deaths"})
_HISTORY_FIELDS: Final = frozenset({b"queue", b"reason", b"exchange", b"count", b"time", b"original-expiration"})
# A value at the end of a truncated body may be too short for its pattern to match.
_TRUNCATION_MARGIN: Final = 1024
_PHP_STRING: Final = re.compile(rb's:[0-9]{1,9}+:\\"((?:\\(?!";).|[^\\]++)*+)', re.DOTALL)
_MAX_DECOMPRESSED: Final = 32 << 20
_BINARY: Final = "The body is hidden because masking rules can't be applied to data that Warren can't decode."
_UNKNOWN_CHARSET: Final = "The body is hidden because it has a value to mask, and its charset is unknown."
_UNNAMED: Final = "Numbered fields are masked because their names are unknown. An administrator can upload the schema."
_TOO_COMPLEX: Final = "The body and headers are hidden because the message has too many values to mask."


@dataclass(frozen=True, slots=True)
class MaskedMessage:
    """A message with its sensitive values masked. `count` is the number of values that were masked."""

    message: RawMessage
    body: Body
    count: int


def mask_message(message: RawMessage, body: Body, rules: Rules) -> MaskedMessage:
    """Mask a message and its decoded body. See `Rules.hides_unreadable` for content that can't be checked."""
    try:
        return _mask_all_parts(message, body, rules)
    except TooComplexError:
        hidden = Body(BodyForm.HIDDEN, remark=_TOO_COMPLEX)
        return MaskedMessage(RawMessage(message.exchange, MASK.encode(), codec.NONE, MASK.encode()), hidden, 1)


def _mask_all_parts(message: RawMessage, body: Body, rules: Rules) -> MaskedMessage:
    masker, unreadable, encoded = ValueMasker(rules), 0, message.properties
    try:
        properties = codec.decode_properties(encoded)
    except CodecError:
        properties, encoded = codec.Properties(), codec.NONE
        unreadable = int(rules.hides_unreadable or has_sensitive_text(message.properties, rules))
    headers = properties.headers or ()
    named = {name: _decode_text(value) for name in _TEXT_PROPERTIES if (value := getattr(properties, name))}
    header_values = _amqp_table_to_dicts(headers, _BROKER_HEADERS)
    value, routing_key, masked_named, masked_headers = masker.mask_parts(
        (_get_body_value(body, rules), rules.paths),
        (_decode_text(message.routing_key), ()),
        (named, _get_masking_paths_for_message_part(rules, "properties")),
        (header_values, _list_header_paths(rules, properties)),
    )
    masked_body = _build_masked_body(body, value, rules, message.body)
    count = masker.count + unreadable
    if masked_body is not body and (masked_body.form is BodyForm.HIDDEN or not count):
        count += 1
    if not count:
        return MaskedMessage(message, body, 0)
    changes: dict[str, Any] = {
        name: _encode_short_string(new)
        for (name, old), new in zip(named.items(), masked_named.values(), strict=True)
        if new != old
    }
    if headers and masked_headers != header_values:
        changes["headers"] = _rebuild_amqp_table(headers, masked_headers, _BROKER_HEADERS)
    data = message.body
    if masked_body is not body:
        data = MASK.encode() if masked_body.form is BodyForm.HIDDEN else masked_body.data
        changes |= _get_content_type_and_encoding(masked_body, properties)
    key = message.routing_key if routing_key == _decode_text(message.routing_key) else _encode_short_string(routing_key)
    if properties.amqp10 is not None or any(getattr(properties, name) != new for name, new in changes.items()):
        encoded = _encode_masked_properties(replace(properties, **changes))
    return MaskedMessage(RawMessage(message.exchange, key, encoded, data), masked_body, count)


def _encode_masked_properties(properties: codec.Properties) -> bytes:
    """An AMQP 1.0 message's own sections must lose the values too."""
    try:
        return update_original(codec.encode_properties(properties))
    except CodecError:
        return codec.encode_properties(replace(properties, amqp10=None))


def _get_masking_paths_for_message_part(rules: Rules, part: str) -> tuple[Path, ...]:
    """Return the paths inside "headers" or "properties", such as `token` for `headers.token`.

    A path that is just `headers` is left out, because it refers to a body field with that name.
    """
    return tuple(path[1:] for path in rules.paths if path[0] == part and len(path) > 1)


def _list_header_paths(rules: Rules, properties: codec.Properties) -> tuple[Path, ...]:
    """Some fields of an AMQP 1.0 message are headers whose names start with their section's."""
    paths = _get_masking_paths_for_message_part(rules, "headers")
    if ("properties", normalize_field_name("user_id")) in rules.paths:
        paths += ((normalize_field_name(FIRST_USER.decode()),),)
    if properties.amqp10 is None:
        return paths
    sections = [normalize_field_name(name.decode()) for name in SECTION_NAMES.values()]
    in_sections = [(section, *path) for section in sections for path in paths]
    return (*paths, *in_sections, *(path for path in rules.paths if path[0] == "properties" and len(path) > 1))


def _get_body_value(body: Body, rules: Rules) -> Any:
    if body.unverified:
        return list_possible_texts(body) + list_readable_texts(body.unverified)
    if body.is_structured or must_hide_body(body, rules):
        return body.value
    if body.form is BodyForm.TEXT:
        return body.data.decode()
    return list_readable_texts(body.data)


def _build_masked_body(body: Body, value: Any, rules: Rules, original: bytes) -> Body:
    """Return a copy of `body` with the already masked `value`, or `body` itself if nothing was masked."""
    if must_hide_body(body, rules):
        return Body(BodyForm.HIDDEN, compression=body.compression, remark=f"{body.remark} {_BINARY}".strip())
    if body.is_structured:
        return _build_structured_body(body, value, rules)
    if body.form is BodyForm.TEXT:
        data = value.encode()
    elif has_control_characters(body.data):
        data = replace_readable_texts(body.data, value)
    elif value == list_readable_texts(body.data):
        data = body.data
    else:
        return Body(BodyForm.HIDDEN, compression=body.compression, remark=_UNKNOWN_CHARSET)
    if data == body.data and not (body.truncated and _must_hide_rest(body, original, rules)):
        return body
    if body.truncated:
        data = data[:-_TRUNCATION_MARGIN]
        data = data.decode(errors="ignore").encode() if body.form is BodyForm.TEXT else data
    return replace(
        body, data=_PHP_STRING.sub(_update_php_string_length_prefix, data) if data.startswith(b"O:") else data
    )


def _must_hide_rest(body: Body, original: bytes, rules: Rules) -> bool:
    """Return whether to leave out the part of a large body that wasn't decoded."""
    if rules.hides_unreadable:
        return True
    data = decompress(original, body.compression, _MAX_DECOMPRESSED) if body.compression else original
    if data is None or (body.compression and len(data) > _MAX_DECOMPRESSED):
        return True
    chunks = (data[at - _TRUNCATION_MARGIN : at + MAX_BYTES] for at in range(MAX_BYTES, len(data), MAX_BYTES))
    if body.form is not BodyForm.TEXT:
        chunks = ("\n".join(list_readable_texts(chunk)).encode() for chunk in chunks)
    return any(has_sensitive_text(chunk, rules) for chunk in chunks)


def _build_structured_body(body: Body, value: Any, rules: Rules) -> Body:
    if value == body.value and not _must_drop_duplicate_keys(body, rules):
        return body
    hides_unnamed = rules.hides_unreadable and rules.needs_names
    has_unnamed = hides_unnamed and isinstance(value, dict) and any(isinstance(key, UnknownField) for key in body.value)
    return replace(
        body, data=encode_json(value), value=value, remark=f"{body.remark} {_UNNAMED if has_unnamed else ''}".strip()
    )


def _must_drop_duplicate_keys(body: Body, rules: Rules) -> bool:
    return has_duplicate_keys(body) and (rules.hides_unreadable or has_sensitive_text(body.data, rules))


def _update_php_string_length_prefix(string: re.Match[bytes]) -> bytes:
    """With the length from before masking, a Symfony Messenger message could no longer be parsed."""
    text = string[1]
    if MASK.encode() not in text:
        return string[0]
    return b's:%d:\\"%b' % (len(text) - text.count(b"\\") + text.count(b"\\\\"), text)


def _get_content_type_and_encoding(body: Body, properties: codec.Properties) -> dict[str, bytes | None]:
    """Return the content type and encoding for a rewritten body, which is uncompressed UTF-8."""
    if body.form is BodyForm.DECODED:
        return {"content_encoding": None, "content_type": b"application/json"}
    if body.form is BodyForm.HIDDEN:
        return {"content_encoding": None, "content_type": b"text/plain"}
    media_type = properties.content_type and properties.content_type.partition(b";")[0]
    return {"content_encoding": None, "content_type": media_type}


def _amqp_table_to_dicts(table: Table, exempt: frozenset[bytes]) -> SplitObject:
    """Convert an AMQP table to a list of single-key dicts, because a table can have duplicate keys."""
    return SplitObject(
        {}
        if name in exempt
        else {_decode_text(name): _amqp_field_to_value(field, _get_fields_exempt_from_masking(name))}
        for name, field in table
    )


def _get_fields_exempt_from_masking(name: bytes) -> frozenset[bytes]:
    return _HISTORY_FIELDS if name in _HISTORY_HEADERS else frozenset()


def _amqp_field_to_value(field: Field, exempt: frozenset[bytes]) -> Any:
    if field.tag == "F":
        return _amqp_table_to_dicts(field.value, exempt)
    if field.tag == "A":
        return [_amqp_field_to_value(member, exempt) for member in field.value]
    # Some clients send text headers, including exceptions, as byte arrays. A line feed starts a Protobuf message.
    if field.tag == "S" or (field.tag == "x" and is_plain_text(field.value) and not field.value.startswith(b"\n")):
        return _decode_text(field.value)
    return str(field.value) if field.tag == "D" else to_json_value(field.value)


def _rebuild_amqp_table(table: Table, entries: Any, exempt: frozenset[bytes]) -> Table:
    rebuilt = []
    for (name, field), entry in zip(table, entries, strict=True):
        if name in exempt:
            rebuilt.append((name, field))
            continue
        key, value = next(iter(entry.items())) if isinstance(entry, dict) else (_decode_text(name), MASK)
        rebuilt.append(
            (
                name if key == _decode_text(name) else _encode_short_string(key),
                _rebuild_amqp_field(field, value, _get_fields_exempt_from_masking(name)),
            )
        )
    return tuple(rebuilt)


def _rebuild_amqp_field(field: Field, value: Any, exempt: frozenset[bytes]) -> Field:
    if field.tag == "F" and isinstance(value, list):
        return Field("F", _rebuild_amqp_table(field.value, value, exempt))
    if field.tag == "A" and isinstance(value, list):
        pairs = zip(field.value, value, strict=True)
        return Field("A", tuple(_rebuild_amqp_field(member, masked, exempt) for member, masked in pairs))
    return field if value == _amqp_field_to_value(field, exempt) else Field("S", value.encode())


def _decode_text(value: bytes) -> str:
    return value.decode(errors="replace")


def _encode_short_string(text: str) -> bytes:
    """Encode text for a field of at most 255 bytes."""
    return text.encode()[:255].decode(errors="ignore").encode()
