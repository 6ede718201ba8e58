"""Resets or removes the headers that a user has chosen, and recognizes likely retry counters.

A path names a header, or a field of a table header, such as `laravel.attempts`.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from brokers.messages.ledger.spec import HeaderAction
from brokers.rabbitmq.amqp.fields import Field, Table, encode_table
from brokers.rabbitmq.amqp.properties import decode_headers, replace_headers

# Warren follows a message by these headers, which each replay sets anew.
REQUIRED_HEADERS: Final = frozenset({"x-warren-publish", "x-warren-replay", "x-warren-queue"})

_NUMBER_TAGS: Final = frozenset("bBsuIilLfd")
_COUNTER: Final = re.compile(
    r"retry|retrie[sd]|attempt|requeue|redeliver|republish|(?<![a-z])tries|(deliver|fail|error|reject).*count",
    re.IGNORECASE,
)
_ATTEMPTS: Final = re.compile(r"(?<!retry.)(?<!retry)attempt|(?<![a-z])tries", re.IGNORECASE)
_SETTING: Final = re.compile(
    r"max|limit|delay|interval|backoff|timeout|timestamp|ttl|after|until|left|remaining|[^a-z](at|ms|id|time)$",
    re.IGNORECASE,
)


def apply_header_edits(properties: bytes, edits: Mapping[str, HeaderAction]) -> bytes:
    """Return the properties with the edits applied. A reset changes only a number. Raises CodecError."""
    headers = decode_headers(properties) or ()
    edited = _edit_table(headers, "", edits)
    if edited == headers:
        return properties
    return replace_headers(properties, encode_table(edited))


def iter_header_paths(table: Table, prefix: str = "") -> Iterator[tuple[str, Field]]:
    """Yield each header, followed by its fields if it is a table."""
    for name, field in table:
        path = prefix + name.decode(errors="replace")
        yield path, field
        if field.tag == "F":
            yield from iter_header_paths(field.value, f"{path}.")


def is_number(field: Field) -> bool:
    return field.tag in _NUMBER_TAGS or (field.tag in {"S", "x"} and field.value.isdigit())


def is_likely_retry_counter(path: str, field: Field) -> bool:
    """Return whether a header seems to count attempts, and is above zero."""
    if not is_number(field) or field == _reset(field):
        return False
    return bool(_COUNTER.search(path)) and not _SETTING.search(path.rpartition(".")[2])


def shows_a_retry(path: str, field: Field) -> bool:
    """Return whether a likely retry counter is past the first attempt. A count of attempts starts at 1."""
    if not is_likely_retry_counter(path, field):
        return False
    return not (_ATTEMPTS.search(path) and field.value in {1, b"1"})


def _edit_table(table: Table, prefix: str, edits: Mapping[str, HeaderAction]) -> Table:
    edited = []
    for name, field in table:
        path = prefix + name.decode(errors="replace")
        action = None if path in REQUIRED_HEADERS else edits.get(path)
        if action == "remove":
            continue
        if action == "reset" and is_number(field):
            edited.append((name, _reset(field)))
        elif field.tag == "F":
            edited.append((name, Field("F", _edit_table(field.value, f"{path}.", edits))))
        else:
            edited.append((name, field))
    return tuple(edited)


def _reset(field: Field) -> Field:
    """Return zero in the field's own type, because a typed consumer casts the header."""
    if isinstance(field.value, bytes):
        return Field(field.tag, b"0")
    return Field(field.tag, type(field.value)(0))
