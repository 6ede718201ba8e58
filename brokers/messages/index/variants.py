"""Splits a failure group into variants by exception message.

A word that has few values in the group, such as a status code, tells variants apart. A word with many, such as an ID,
is shown as `…`.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

import numpy as np

from brokers.messages.index.index import Mask, ScanIndex

_WORD: Final = re.compile(r"""("[^"]*"|(?<!\w)'[^']*'|\w+(?:[.@+-]\w+)*)""")
_ANY: Final = "…"
OTHER_VARIANTS: Final = "Other variants"
MAX_VARIANTS: Final = 255
# The most combinations of words that are told apart in messages of one length.
_MAX_COMBINATIONS: Final = 100
_FEW: Final = 5
# Among many values, one is still shown if it has this share of the messages.
_COMMON_SHARE: Final = 0.05
_MAX_SHAPES: Final = 2000

# By the number of words in a message and then by place, the only words that are shown there.
HiddenWords = dict[int, dict[int, set[str]]]


@dataclass(frozen=True, slots=True)
class Variant:
    key: str
    text: str
    count: int


class _Shape:
    """The words at each place in a group's messages of one length."""

    def __init__(self, length: int) -> None:
        self.count = 0
        self.words = [Counter[str]() for _ in range(length)]

    def add(self, messages: Sequence[Sequence[str]]) -> None:
        self.count += len(messages)
        for place, words in enumerate(zip(*messages, strict=True)):
            self.words[place].update(words)
            if len(self.words[place]) > 2 * _MAX_COMBINATIONS:
                self.words[place] = Counter(dict(self.words[place].most_common(_MAX_COMBINATIONS + 1)))

    def choose_hidden_places(self) -> dict[int, set[str]]:
        """Return the places whose words are hidden, each with its exceptions."""
        hidden: dict[int, set[str]] = {}
        combinations = 1
        for place, words in sorted(enumerate(self.words), key=lambda pair: len(pair[1])):
            is_id = len(words) > max(_FEW, self.count / 2) and any(map(str.isdigit, "".join(words)))
            if is_id or combinations * len(words) > _MAX_COMBINATIONS:
                hidden[place] = {word for word, count in words.items() if count > max(_FEW, _COMMON_SHARE * self.count)}
            else:
                combinations *= len(words)
        return hidden


class VariantFinder:
    """Learns which words to hide from (group number, exception message) pairs."""

    def __init__(self) -> None:
        self._shapes: dict[tuple[int, int], _Shape] = {}

    def learn(self, errors: Iterable[tuple[int, str]]) -> None:
        by_shape: defaultdict[tuple[int, int], list[list[str]]] = defaultdict(list)
        for (group, text), count in Counter(errors).items():
            words = _WORD.findall(text)
            by_shape[group, len(words)] += [words] * count
        for key, messages in by_shape.items():
            if key not in self._shapes and len(self._shapes) < _MAX_SHAPES:
                self._shapes[key] = _Shape(key[1])
            if key in self._shapes:
                self._shapes[key].add(messages)

    def choose_hidden_words(self) -> dict[int, HiddenWords]:
        """Return the words to hide, by group number."""
        hidden: dict[int, HiddenWords] = {}
        for (group, length), shape in self._shapes.items():
            if places := shape.choose_hidden_places():
                hidden.setdefault(group, {})[length] = places
        return hidden


def hide_words(text: str, hidden: HiddenWords) -> str:
    """Return the variant of an exception message."""
    parts = _WORD.split(text)
    for place, shown in hidden.get(len(parts) // 2, {}).items():
        if parts[2 * place + 1] not in shown:
            parts[2 * place + 1] = _ANY
    return "".join(parts)


def count_variants(index: ScanIndex, mask: Mask) -> list[Variant]:
    """Return the variants of the selected messages, largest first."""
    codes = index.records["group"][mask].astype(np.uint32) << 8 | index.records["variant"][mask]
    counts: Counter[str] = Counter()
    for code, count in zip(*np.unique(codes, return_counts=True), strict=True):
        counts[index.variants[code >> 8][code & 0xFF]] += int(count)
    return [Variant(compute_variant_key(text), text, count) for text, count in counts.most_common()]


def build_mask_for_variants(index: ScanIndex, keys: Container[str]) -> Mask:
    is_wanted = np.zeros((len(index.variants), MAX_VARIANTS + 1), np.bool_)
    for group, texts in enumerate(index.variants):
        is_wanted[group, : len(texts)] = [compute_variant_key(text) in keys for text in texts]
    mask: Mask = is_wanted[index.records["group"], index.records["variant"]]
    return mask


def find_shared_text(variants: Iterable[str]) -> str:
    """Return the text that is true of all variants, with `…` where they differ."""
    split = [_WORD.split(variant) for variant in variants]
    shared = [parts[0] if len(set(parts)) == 1 else _ANY for parts in zip(*split, strict=False)]
    if len(set(map(len, split))) > 1:
        shared = [*shared[: shared.index(_ANY) if _ANY in shared else None], _ANY]
    return "".join(shared)


def compute_variant_key(text: str) -> str:
    return blake2b(text.encode(), digest_size=8).hexdigest()
