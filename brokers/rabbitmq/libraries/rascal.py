"""Rascal (Node.js) keeps the error and its recovery state in the `rascal` header, which is a table.

Rascal rejects a message marked `immediateNack` without calling the handler, unless `x-death` shows that the message has
since been dead-lettered. It then clears the mark. Publishing `x-death` is unsafe, so a replay clears the mark itself.
"""

from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError, Field, Table, decode_value, find_field
from brokers.rabbitmq.amqp.properties import (
    edit_properties,
)
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    build_queue_origin,
)

_HEADER: Final = b"rascal"


def _read_state(message: Message) -> Table:
    try:
        return _get_table(decode_value(message.headers[_HEADER]))
    except CodecError:
        return ()


def _get_table(value: Field | None) -> Table:
    return value.value if value is not None and value.tag == "F" else ()


def _get_string(table: Table, name: bytes) -> str:
    value = find_field(table, name)
    return value.value.decode(errors="replace") if value is not None and value.tag == "S" else ""


def _read_failure(message: Message) -> Failure | None:
    error = _get_table(find_field(_read_state(message), b"error"))
    code, text = _get_string(error, b"code"), _get_string(error, b"message")
    return Failure(code, text, evidence=("rascal.error",)) if code or text else None


def _read_origin(message: Message) -> Origin | None:
    state = _read_state(message)
    # Applications also forward messages that didn't fail.
    if not find_field(state, b"error"):
        return None
    key = _get_string(state, b"originalRoutingKey").encode() or message.routing_key
    return build_queue_origin(_get_string(state, b"originalQueue"), key)


def _reset_recovery(message: Message) -> Payload | None:
    state = _read_state(message)
    # Rascal needs the other entries to decrypt the body, and to give the handler the original routing key.
    kept = tuple(entry for entry in state if entry[0] not in {b"recovery", b"error"})
    if len(kept) == len(state):
        return None
    return Payload(edit_properties(message.properties, set_headers={_HEADER: Field("F", kept)}), message.body)


LIBRARY: Final = Library(
    "Rascal",
    marker_headers=(_HEADER,),
    read_failure=_read_failure,
    read_origin=_read_origin,
    marks_retries=True,
    restore=_reset_recovery,
)
