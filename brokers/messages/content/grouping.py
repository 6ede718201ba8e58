"""Groups failed messages by source queue, reason, message type, job name, exception and listener.

Variable parts of the exception text, such as IDs and dates, are ignored. Group keys are stored with their notes and
history. If a change gives some messages another key, increase `VERSION`.
"""

import json
import re
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from brokers.messages.content.decoding.values import encode_json
from brokers.messages.content.source.claims import FailureSite
from brokers.rabbitmq.amqp.properties import get_text_property
from brokers.rabbitmq.libraries import Failure
from brokers.rabbitmq.libraries.base import Message
from brokers.rabbitmq.libraries.mapping import MappedValues
from brokers.rabbitmq.libraries.traces import LONGEST

VERSION: Final = 6
_COMPRESSED: Final = {b"\x1f\x8b": "gzip", b"\x28\xb5\x2f\xfd": "zstd", b"\x78\x9c": "zlib"}
_WORD: Final = re.compile(r"[^\W\d_]+(?:['’-][^\W\d_]{2,})*")
_MOST_WORDS_IN_NAME: Final = 4
_MOST_NAMES: Final = 16
_SEARCHED_BODY: Final = 65_536
# Matches quoted values, but not an apostrophe inside a word.
_QUOTED: Final = re.compile(r""""[^"]*"|“[^”]*”|`[^`]*`|(?<!\w)'[^']*'(?!\w)""")
_BETWEEN: Final = re.compile(r"([\s()\[\]{},;=]+)")
# Words that vary between messages: anything with a digit (IDs, numbers, dates, hex), email addresses, URLs and paths.
_VARIABLE: Final = re.compile(r"\d|@\w|://|[\\/][^\\/]+[\\/]|^[\\/]\w")
_WITH_DIGIT: Final = re.compile(r"\b[^\W\d]*+\d\w*")
_REPEATED: Final = re.compile(r"…(?:[\s,;=]*…)+")
_JSON_BEGINS: Final = frozenset(bytes((byte,)) for byte in b'{["-0123456789tfn \t\r\n')
_DIED: Final = {
    "rejected": "Rejected by a consumer",
    "expired": "Expired (TTL)",
    "maxlen": "Queue full (max length)",
    "delivery_limit": "Delivery limit reached",
}


@dataclass(frozen=True, slots=True)
class Group:
    """A group of messages that failed for the same reason.

    - `key` identifies the group. It is a hash of the cause, as 32 hex digits.
    - `title` and `detail` describe the group to users.
    - `exception` is the fully qualified exception type.
    - `evidence` names the headers or body fields in which the cause was found.
    """

    key: str
    title: str
    detail: str
    source_queue: str = ""
    reason: str = ""
    message_type: str = ""
    exception: str = ""
    evidence: tuple[str, ...] = ()
    listener: str = ""


def compute_group(message: Message, failure: Failure, site: FailureSite, job_name: str, mapped: MappedValues) -> Group:
    """Return the group of the messages with the same cause. Never raises."""
    failure = mapped.apply_to_failure(failure)
    cause = failure if failure.evidence else find_invalid_json(message) or failure
    message_type = clean_type_name(failure.message_type[:LONGEST])
    if job_name == message_type:
        job_name = ""
    return build_failure_group(
        (mapped.source_queue or site.queue)[:LONGEST],
        site.reason,
        " · ".join(filter(None, (message_type, job_name, mapped.group_by))),
        cause.exception[:LONGEST],
        _hide_names(normalize_exception_text(cause.message[:LONGEST]), message.body, message.decoded),
        cause.evidence,
    )


@lru_cache(maxsize=4096)
def split_by_listener(group: Group, listener: str) -> Group:
    """Return the part of a group that failed in one listener."""
    key = blake2b(f"{group.key}{listener}".encode(errors="replace"), digest_size=16).hexdigest()
    return replace(group, key=key, detail=f"{listener} · {group.detail}", listener=listener)


def find_invalid_json(message: Message) -> Failure | None:
    """Return a "Not JSON" failure if the body doesn't match its JSON content type."""
    properties, body = message.properties, message.body
    if body[:1] in _JSON_BEGINS or b"json" not in (get_text_property(properties, "content_type") or b""):
        return None
    if get_text_property(properties, "content_encoding"):
        return None
    kind = next((name for magic, name in _COMPRESSED.items() if body.startswith(magic)), "")
    return Failure("Not JSON", f"the body is {kind} data without a content_encoding" if kind else "", "", ("body",))


@lru_cache(maxsize=4096)
def normalize_exception_text(message: str) -> str:
    """Replace the variable parts of an exception message, such as IDs, with `…`."""
    # A word with a digit is replaced anyway, so texts that differ only in their IDs can share a cached result.
    return _replace_variable_words(_WITH_DIGIT.sub("0", message[:LONGEST]))


@lru_cache(maxsize=4096)
def _replace_variable_words(message: str) -> str:
    words = _BETWEEN.split(_QUOTED.sub("…", message))
    text = "".join(["…" if _VARIABLE.search(word) else word for word in words])
    return _REPEATED.sub("…", text).strip()


def _hide_names(text: str, body: bytes, decoded: object) -> str:
    """Replace each name in an exception message that is also a value in the body, as in `Customer Ada not found`."""
    names = _list_possible_names(text)
    if names and decoded is not None:
        body = encode_json(decoded)
    for name, spellings in names:
        if any(_has_string_value(body, spelling) for spelling in spellings):
            text = _REPEATED.sub("…", re.sub(rf"\b{re.escape(name)}\b", "…", text))
    return text


def _has_string_value(body: bytes, quoted: bytes) -> bool:
    at = body.find(quoted, 0, _SEARCHED_BODY)
    return at >= 0 and not body.startswith(b":", at + len(quoted))


@lru_cache(maxsize=4096)
def _list_possible_names(text: str) -> list[tuple[str, set[bytes]]]:
    """Return the phrases that start and end with a capitalized word, longest first, as JSON and PHP would quote them.

    The first word is left out, because any sentence capitalizes it.
    """
    words = list(_WORD.finditer(text))[1:]
    capitalized = [(place, word) for place, word in enumerate(words) if word[0][0].isupper() and not word[0].isupper()]
    names = [
        text[first.start() : last.end()]
        for start, first in capitalized
        for end, last in capitalized
        if 0 <= end - start < _MOST_WORDS_IN_NAME
    ]
    return [
        (name, {form.encode(errors="replace") for form in (json.dumps(name), f'"{name}"', f'"{name}\\";')})
        for name in sorted(names[:_MOST_NAMES], key=len, reverse=True)
    ]


def clean_type_name(text: str) -> str:
    """Remove the assembly from a .NET type name: `Shop.OrderPlaced, Shop.Messages` becomes `Shop.OrderPlaced`."""
    return text.removeprefix("urn:message:").split(",", 1)[0].split(";", 1)[0].strip()


@lru_cache(maxsize=4096)
def build_failure_group(
    source_queue: str, reason: str, message_type: str, exception: str, message: str, evidence: tuple[str, ...]
) -> Group:
    """`message` is the exception text, which must already be normalized with `normalize_exception_text`."""
    fingerprint = "\0".join(("1", source_queue, reason, message_type, exception, message))
    short = re.split(r"[.\\+]", exception)[-1]
    title = ": ".join(part for part in (short, message) if part)
    died = _DIED.get(reason, "Published by a client")
    how = "republished by its consumer" if evidence and not reason else died[0].lower() + died[1:]
    detail = " · ".join(part for part in (source_queue, message_type, how) if part)
    key = blake2b(fingerprint.encode(errors="replace"), digest_size=16).hexdigest()
    return Group(key, title or died, detail, source_queue, reason, message_type, exception, evidence)
