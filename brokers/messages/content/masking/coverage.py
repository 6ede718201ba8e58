"""Decides whether the masking rules can see everything in a body."""

import re
from collections.abc import Iterable
from typing import Final

from brokers.messages.content.decoding.body import Body, BodyForm, is_json_or_xml
from brokers.messages.content.decoding.values import encode_json, has_control_characters, is_plain_text
from brokers.messages.content.masking.rules import Rules

_BASE64: Final = re.compile(rb"(?![0-9a-f]*+\Z)[A-Za-z0-9+/\r\n]{40,}+={0,2}\s*+")
_JSON_START: Final = re.compile(rb"(?:\xef\xbb\xbf)?\s*+[\[{]")
# ASCII or UTF-16 text inside binary data. Shorter runs of these bytes occur by chance.
_READABLE_TEXT: Final = re.compile(rb"[ -~\r\n]{13,}|(?:[ -~\r\n]\0){13,}+")
_LIKELY_CHARSETS: Final = ("utf-8", "latin-1", "utf-16-le", "utf-16-be")


def must_hide_body(body: Body, rules: Rules) -> bool:
    if body.unverified:
        return True
    if not rules.hides_unreadable:
        return False
    if body.form is BodyForm.TEXT:
        # A path such as `[0][1]` has no name to find in JSON that could not be parsed.
        if rules.has_unnamed_paths and _JSON_START.match(body.data):
            return True
        # Control characters suggest a binary format, in which values don't follow their names.
        is_binary = rules.needs_names and not is_plain_text(body.data) and not is_json_or_xml(body.data)
        return is_binary or bool(_BASE64.fullmatch(body.data))
    return body.form in {BodyForm.BINARY, BodyForm.AMQP_1_0}


def list_possible_texts(body: Body) -> list[str]:
    """Return what an unverified body may say. It stays hidden, but a header can repeat one of its secrets."""
    return [body.unverified.decode(charset, errors="replace") for charset in _LIKELY_CHARSETS]


def list_readable_texts(data: bytes) -> list[str]:
    """Return the texts in binary data. Without control characters, all of it may be text in an unknown charset."""
    if not has_control_characters(data):
        return [data.decode(errors="replace"), data.decode("latin-1")]
    return [text.decode(_get_encoding(text)) for text in _READABLE_TEXT.findall(data)]


def replace_readable_texts(data: bytes, texts: Iterable[str]) -> bytes:
    """Put the masked results of `list_readable_texts` into data that has control characters."""
    remaining = iter(texts)
    return _READABLE_TEXT.sub(lambda match: next(remaining).encode(_get_encoding(match[0])), data)


def _get_encoding(text: bytes) -> str:
    return "utf-8" if text[-1] else "utf-16-le"


def has_duplicate_keys(body: Body) -> bool:
    """Return whether the parser dropped values, because it keeps only the last of several equal keys."""
    return body.is_structured and encode_json(body.value).count(b":") < body.data.count(b":")
