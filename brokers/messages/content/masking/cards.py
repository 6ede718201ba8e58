"""Tells card numbers from IDs.

A tenth of all numbers pass the Luhn check. A card number must also have a network's prefix and length, and must not be
labeled as an ID by its field name or by the word before it.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from functools import cached_property
from typing import Any, Final

from brokers.core.text.field_names import split_words

# 16 digits: Visa, Mastercard, Maestro, Discover, UnionPay, RuPay, JCB and Mir. 15: American Express. 14: Diners Club.
_NETWORK: Final = re.compile(r"(?:4[0-9]|5[0-8]|6[02-57]|2[2-7]|3[05689])[0-9]{14}|3[47][0-9]{13}|3[0689][0-9]{12}")
_CARD_WORDS: Final = frozenset({"card", "creditcard", "cc", "ccn", "pan", "visa", "mastercard", "amex", "maestro"})
_ID_WORDS: Final = frozenset(
    {"id", "uuid", "guid", "snowflake", "timestamp", "hash", "nonce", "trace", "traceparent", "span", "offset"}
    | {"order", "ord", "invoice", "inv", "ref", "reference", "transaction", "txn", "tx", "booking", "ticket", "job"}
    | {"tracking", "shipment", "sku", "barcode", "serial", "sequence", "seq"}
)
# These words can stand between a label and its number, as in `order number is`.
_FILLER_WORDS: Final = frozenset({"number", "num", "no", "nr", "is", "was", "value"})
_LABEL_LENGTH: Final = 40
_MIN_DIGITS, _MAX_ID_LENGTH = 13, 100


class _Label(Enum):
    CARD = auto()
    ID = auto()


def has_valid_luhn_checksum(number: str) -> bool:
    digits = [int(digit) for digit in reversed(number) if digit.isdigit()]
    return (sum(digits[::2]) + sum(sum(divmod(2 * digit, 10)) for digit in digits[1::2])) % 10 == 0


class CardContext:
    """Judges the numbers in one message. `parts` are its decoded body, headers and properties."""

    def __init__(self, parts: Sequence[Any]) -> None:
        self._parts = parts

    def is_card_number(self, text: str, start: int, end: int) -> bool:
        """Return whether a number that passes the Luhn check is a card number."""
        number = text[start:end]
        labels = {_read_label(text[max(0, start - _LABEL_LENGTH) : start])}
        for value in (number, text):
            labels |= self._field_labels.get(value, set())
        if _Label.CARD in labels:
            return True
        if _Label.ID in labels:
            return False
        digits = "".join(filter(str.isdigit, number))
        # A card with 19 digits can be told from a snowflake only by its groups.
        return _NETWORK.fullmatch(digits if digits == number else digits[:16]) is not None

    @cached_property
    def _field_labels(self) -> dict[str, set[_Label | None]]:
        labels = defaultdict(set)
        for name, text in _iter_long_values(self._parts, ""):
            # The name of a field doesn't describe each number in a sentence.
            if " " not in text or text.replace(" ", "").isdigit():
                labels[text].add(_read_label(name))
        return labels


def _iter_long_values(value: Any, name: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _iter_long_values(member, f"{name} {key}"[-_LABEL_LENGTH:])
    elif isinstance(value, list):
        for member in value:
            yield from _iter_long_values(member, name)
    elif isinstance(value, str | int) and _MIN_DIGITS <= len(text := str(value)) <= _MAX_ID_LENGTH:
        yield name, text


def _read_label(text: str) -> _Label | None:
    """Return what the last words of a text say about the number that follows."""
    words = [word for part in text.split() for word in split_words(part) if word not in _FILLER_WORDS]
    # In a list, the label is before the first number.
    while words and words[-1].isdigit() and len(words[-1]) >= _MIN_DIGITS:
        words.pop()
    last = words[-1].removesuffix("s") if words else ""
    if last in _CARD_WORDS:
        return _Label.CARD
    if last not in _ID_WORDS:
        return None
    # Some applications put the number itself into `card_id`.
    return _Label.ID if _CARD_WORDS.isdisjoint(words[-2:]) else None
