"""Masks sensitive data in decoded messages.

Masking takes two passes. The first pass masks sensitive fields and remembers their values. The second pass masks text
that matches a sensitive pattern or repeats a remembered value, such as a password quoted in an error header.
"""

import base64
import re
from collections.abc import Container, Iterator
from dataclasses import dataclass
from decimal import Decimal
from functools import reduce
from operator import is_, or_
from typing import Any, Final

from brokers.core.text.field_names import MAX_NAME
from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.decoding.values import (
    Binary,
    BinaryText,
    RedactedField,
    UnknownField,
    encode_json,
)
from brokers.messages.content.masking.cards import CardContext
from brokers.messages.content.masking.coverage import (
    has_duplicate_keys,
    list_possible_texts,
    list_readable_texts,
    must_hide_body,
)
from brokers.messages.content.masking.detectors import DETECTORS, list_hinted_detectors
from brokers.messages.content.masking.embedded import (
    QUOTED_BASE64,
    WRAPPED_BODIES,
    EmbeddedReader,
    decode_base64,
    decode_quoted_base64,
    looks_like_base64,
)
from brokers.messages.content.masking.pairs import (
    SplitObject,
    find_sensitive_value_keys,
    is_list_of_pairs,
    is_sensitive_name,
)
from brokers.messages.content.masking.repeats import Secrets
from brokers.messages.content.masking.rules import (
    MASK,
    Path,
    Rules,
    can_regex_match_joined_texts,
    get_masking_paths_inside_array_item,
    get_masking_paths_inside_field,
)
from brokers.messages.content.masking.text import (
    Span,
    TooComplexError,
    WorkBudget,
    find_detector_matches,
    find_regex_matches,
    find_sensitive_field_values,
    mask_text_ranges,
)

_MAX_REMEMBERED_BYTES: Final = 4000
_MAX_EMBEDDING_DEPTH: Final = 2
_MAX_PARENT_NAME: Final = 64
_QUOTED_VALUE: Final = re.compile(
    r"""(?:[:=,\[]|=>)\s{0,8}+\\{0,8}+["']((?:\\{1,8}+[^"'\\]|[^"'\\]++){1,1000})\\{0,8}+["'](?!\s{0,8}:)|>([^<>]++)<"""
)


@dataclass(frozen=True, slots=True)
class _Base64Field:
    """A Base64 string between the two passes. `value` is its content with the sensitive fields masked."""

    original: str
    value: Any
    is_changed: bool


class _ReadableTexts(list[str]):
    """The texts in a binary field. If one of them is masked, the whole field is."""


class ValueMasker:
    """Masks the sensitive values in one message. Raises TooComplexError if that would take too long."""

    def __init__(self, rules: Rules) -> None:
        self.count = 0
        self._rules = rules
        self._effort = WorkBudget()
        self._secrets = Secrets(self._effort)
        self._embedded = EmbeddedReader()
        self._embedding_depth = 0
        self._has_base64_fields = False
        self._spans: dict[str, list[Span]] = {}
        # The texts of the part that is being read.
        self._texts: dict[str, None] = {}
        self._parts: list[Any] = []

    def mask_parts(self, *parts: tuple[Any, tuple[Path, ...]]) -> list[Any]:
        """Return a message's masked parts, such as its body and headers. Each comes with its path rules."""
        self._parts += [value for value, _ in parts]
        values, texts = [], []
        for value, paths in parts:
            self._texts = {}
            values.append(self.mask_fields(value, paths))
            texts.append(self._texts)
        masked = self._compute_masked_strings(list(reduce(or_, texts)))
        return [
            self._replace_strings_with_masked_versions(value, masked)
            if self._has_base64_fields or not masked.keys().isdisjoint(own_texts.keys())
            else value
            for value, own_texts in zip(values, texts, strict=True)
        ]

    def mask_fields(self, value: Any, paths: tuple[Path, ...]) -> Any:
        """Mask the fields that match a rule by name, or are at one of the `paths`, which are relative to `value`.

        Only the containers that change are copied.
        """
        if () in paths:
            return self._mask_whole_value(value)
        if isinstance(value, str):
            return self._mask_string(value, paths)
        if isinstance(value, dict):
            return self._mask_object(value, paths)
        if isinstance(value, list):
            return self._mask_list(value, paths)
        if text := _scalar_to_text(value):
            self._texts[text] = None
        return value

    def _mask_object(
        self, fields: dict[str, Any], paths: tuple[Path, ...], pair_values: Container[str] | None = None
    ) -> dict[str, Any]:
        result, texts, is_plain_field = fields, self._texts, self._rules.is_plain_field
        for key, member in fields.items():
            # Most of a large message is plain numbers and words, which only the second pass can mask.
            if not paths and type(key) is str and len(key) <= MAX_NAME and is_plain_field(key):
                kind = type(member)
                if kind is int or kind is Decimal:
                    texts[key] = texts[str(member)] = None
                    continue
                if kind is str and '"' not in member and not looks_like_base64(member):
                    texts[key] = texts[member] = None
                    continue
            elif pair_values is None:
                pair_values = find_sensitive_value_keys(fields, self._rules)
            masked = self._mask_member(fields, key, paths, is_secret=key in (pair_values or ()))
            if masked is not member:
                result = dict(fields) if result is fields else result
                result[key] = masked
        return result

    def _mask_member(self, fields: dict[str, Any], key: str, paths: tuple[Path, ...], *, is_secret: bool) -> Any:
        rules, member = self._rules, fields[key]
        is_new, self._texts[key] = key not in self._texts, None
        if type(key) is Binary and rules.hides_unreadable:
            self._spans[key] = [(0, len(key))]
        inside = paths and get_masking_paths_inside_field(paths, key)
        if is_secret or () in inside or self._is_sensitive_key(key):
            # Matching the words of a name is slow only the first time.
            self._effort.spend(8 if is_new else 0)
            is_guess = bool(self._embedding_depth) and isinstance(key, UnknownField)
            return self._mask_whole_value(member, is_guess=is_guess)
        if isinstance(member, str):
            return self._mask_string(member, inside, is_body=key in WRAPPED_BODIES and WRAPPED_BODIES[key] in fields)
        if isinstance(member, dict | list) and rules.should_mask_name_in(key[-_MAX_PARENT_NAME:]):
            inside = (*inside, ("name",))
        return self.mask_fields(member, inside)

    def _mask_list(self, items: list[Any], paths: tuple[Path, ...]) -> list[Any]:
        result, is_object = [], isinstance(items, SplitObject)
        has_pairs = items and type(items[0]) is list and is_list_of_pairs(items)
        pair_values = None
        if is_object:
            pair_values = find_sensitive_value_keys({key: item[key] for item in items for key in item}, self._rules)
        for index, item in enumerate(items):
            inside = paths and get_masking_paths_inside_array_item(paths, index)
            if has_pairs and is_sensitive_name(item[0], self._rules):
                inside = (*inside, (1,))
            if type(item) is dict and () not in inside:
                result.append(item and self._mask_object(item, inside, pair_values))
            else:
                result.append(self.mask_fields(item, inside))
        return items if all(map(is_, result, items, strict=True)) else result

    def _mask_string(self, text: str, paths: tuple[Path, ...], *, is_body: bool = False) -> Any:
        hides_unreadable = self._rules.hides_unreadable
        if hides_unreadable and isinstance(text, (Binary, BinaryText)):
            self._mask_embedded(base64.b64decode(text) if isinstance(text, Binary) else text.encode(), paths)
            return self._mask_whole_value(text, is_guess=True)
        self._texts[text] = None
        if '"' in text:
            for match in QUOTED_BASE64.finditer(text):
                self._effort.spend(4)
                self._mask_quoted_base64(match, paths)
        elif data := decode_base64(text, allow_binary=is_body or type(text) is Binary):
            if result := self._mask_embedded(data, paths):
                value, count = result
                self.count += count
                self._has_base64_fields = True
                return _Base64Field(text, value, bool(count))
            if hides_unreadable:
                self._effort.spend(2)
                return self._mask_whole_value(text, is_guess=True)
        return text

    def _mask_quoted_base64(self, match: re.Match[str], paths: tuple[Path, ...]) -> None:
        data = decode_quoted_base64(match[1])
        self._mask_embedded(data, paths)
        if self._rules.hides_unreadable or has_sensitive_text(data, self._rules):
            end = match.start(1) + len(match[1].rstrip("\\"))
            self._spans.setdefault(match.string, []).append((match.start(1), end))

    def _mask_embedded(self, data: bytes, paths: tuple[Path, ...]) -> tuple[Any, int] | None:
        """Mask the fields in embedded data, and remember their values.

        Return the result and the number of masks, or None if the rules can't be applied to all of the data.
        """
        body = self._embedded.read(data) if self._embedding_depth < _MAX_EMBEDDING_DEPTH else None
        if body is not None and body.unverified:
            self._texts |= dict.fromkeys(list_possible_texts(body))
            return MASK, 1
        if body is None or not (body.is_structured or body.form is BodyForm.TEXT):
            if self._rules.hides_unreadable:
                return None
            texts = _ReadableTexts(list_readable_texts(data if body is None else body.data))
            self._texts |= dict.fromkeys(texts)
            return texts, 0
        before = self.count
        self._parts.append(body.value)
        self._embedding_depth += 1
        value = self.mask_fields(body.value if body.is_structured else body.data.decode(), (*paths, *self._rules.paths))
        self._embedding_depth -= 1
        count, self.count = self.count - before, before
        is_complete = not (body.truncated or must_hide_body(body, self._rules) or has_duplicate_keys(body))
        return (value, count) if is_complete or not self._rules.hides_unreadable else None

    def _is_sensitive_key(self, key: str) -> bool:
        # A field without a name could be any field.
        is_unnamed = isinstance(key, UnknownField) and self._rules.needs_names and self._rules.hides_unreadable
        return is_unnamed or isinstance(key, RedactedField) or self._rules.should_mask_field(key)

    def _mask_whole_value(self, value: Any, *, is_guess: bool = False) -> Any:
        if value is None or value in ("", [], {}):
            return value
        self.count += 1
        self._remember_secret(value, is_guess=is_guess)
        return MASK

    def _remember_secret(self, value: Any, *, is_guess: bool) -> None:
        if isinstance(value, dict | list):
            for member in value.values() if isinstance(value, dict) else value:
                self._remember_secret(member, is_guess=is_guess)
            return
        text = _scalar_to_text(value)
        self._secrets.add(text, is_number=not isinstance(value, str), is_guess=is_guess)
        if data := decode_base64(text, allow_binary=isinstance(value, Binary)):
            self._secrets.add(data[:_MAX_REMEMBERED_BYTES].decode(errors="replace"), is_guess=True)

    def _compute_masked_strings(self, texts: list[str]) -> dict[str, tuple[str, int]]:
        """Return {original string: (masked string, number of replacements)} for the strings that masking changes."""
        spans = self._spans
        for text in [text for text in texts if ":" in text or "=" in text or "<" in text]:
            for start, end in find_sensitive_field_values(text, self._rules, self._effort):
                spans.setdefault(text, []).append((start, end))
                self._remember_secret_from_text(text[start:end])
        # Most texts match no pattern, so each pattern is tried on all texts at once first.
        joined = "\0".join(texts)
        for text, span in self._find_detector_matches(texts, joined):
            spans.setdefault(text, []).append(span)
        for regex in self._rules.regexes:
            for text in texts if can_regex_match_joined_texts(regex, joined) else ():
                spans.setdefault(text, []).extend(find_regex_matches(text, regex, self._effort))
        for text, span in self._secrets.find_in(texts, joined):
            spans.setdefault(text, []).append(span)
        masked = {text: mask_text_ranges(text, found) for text, found in spans.items() if found}
        return {text: result for text, result in masked.items() if result[1]}

    def _find_detector_matches(self, texts: list[str], joined: str) -> Iterator[tuple[str, Span]]:
        cards = CardContext(self._parts)
        for detector in filter(self._rules.detectors.__contains__, list_hinted_detectors(joined)):
            for text in _find_texts_with_match(detector.hint, texts, joined):
                for span in find_detector_matches(text, detector, self._effort):
                    if detector is not DETECTORS["card"] or cards.is_card_number(text, *span):
                        yield text, span

    def _remember_secret_from_text(self, fragment: str) -> None:
        """Remember a secret, and the values inside it if it is JSON or XML, so that they are masked elsewhere too."""
        self._secrets.add_escaped(fragment)
        for match in _QUOTED_VALUE.finditer(fragment):
            self._effort.spend(2)
            self._secrets.add_escaped(match[1] or match[2])

    def _encode_base64_field(self, field: _Base64Field, masked: dict[str, tuple[str, int]]) -> str:
        """Return a field's masked content in Base64, so that an error report keeps its format."""
        if field.original in masked:
            self.count += 1
            return MASK
        before = self.count
        value = self._replace_strings_with_masked_versions(field.value, masked)
        if not field.is_changed and self.count == before:
            return field.original
        if isinstance(field.value, _ReadableTexts):
            self.count = before + 1
            return MASK
        return base64.b64encode(value.encode() if isinstance(value, str) else encode_json(value)).decode()

    def _replace_strings_with_masked_versions(self, value: Any, masked: dict[str, tuple[str, int]]) -> Any:
        if isinstance(value, str) and value not in masked:
            return value
        if isinstance(value, _Base64Field):
            return self._encode_base64_field(value, masked)
        if isinstance(value, list):
            return [self._replace_strings_with_masked_versions(member, masked) for member in value]
        if isinstance(value, dict):
            result: dict[str, Any] = {}
            for key, member in value.items():
                name = self._replace_strings_with_masked_versions(key, masked) if key in masked else key
                result[f"{name} ({len(result) + 1})" if name in result else name] = (
                    self._replace_strings_with_masked_versions(member, masked)
                )
            return result
        text, count = masked.get(_scalar_to_text(value), (value, 0))
        self.count += count
        return text


def _find_texts_with_match(pattern: re.Pattern[str], texts: list[str], joined: str) -> Iterator[str]:
    remaining, end = iter(texts), 0
    while match := pattern.search(joined, end):
        for text in remaining:
            end += len(text) + 1
            if end > match.start():
                yield text
                break


def _scalar_to_text(value: Any) -> str:
    if isinstance(value, str):
        return value
    return str(value) if isinstance(value, (int, float, Decimal)) and not isinstance(value, bool) else ""


def mask_text(text: str, rules: Rules) -> str:
    """Mask the sensitive data in a single string, without looking at the rest of its message."""
    if not rules.enabled:
        return text
    try:
        return str(ValueMasker(rules).mask_parts((text, ()))[0])
    except TooComplexError:
        return MASK


def has_sensitive_text(data: bytes, rules: Rules) -> bool:
    text = data.decode(errors="replace")
    return mask_text(text, rules) != text
