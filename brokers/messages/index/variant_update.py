"""Assigns variants to a scan's messages.

Which words tell variants apart depends on all of a group's messages. The choice is kept for new arrivals, and repeated
only when the group or its list of variants has multiplied, so that the total work stays linear.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Final

import numpy as np

from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import ERROR
from brokers.messages.index.layout import Block, IndexedGroup
from brokers.messages.index.records import iter_spans
from brokers.messages.index.variants import MAX_VARIANTS, OTHER_VARIANTS, VariantFinder, compute_variant_key, hide_words

# From this size on, more messages rarely change the choice.
_LARGE_GROUP: Final = 1000
_SPARE_VARIANTS: Final = 4


def assign_new_variants(editor: IndexEditor, numbers: Collection[int], blocks: Iterable[Block]) -> None:
    """Handle the messages that this revision has added to these groups and blocks."""
    groups = editor.manifest.groups
    due = {number for number in numbers if _has_multiplied(groups[number])}
    _assign(editor, set(numbers) - due, blocks, editor.revision)
    learn_variants(editor, {number for number in numbers if _has_multiplied(groups[number])})


def learn_variants(editor: IndexEditor, numbers: set[int]) -> None:
    """Choose these groups' variants again."""
    groups = editor.manifest.groups
    blocks = [one for one in editor.manifest.blocks if one.group_numbers & numbers or editor.is_edited(one)]
    finder = VariantFinder()
    for _, _, errors in _iter_errors(editor, numbers, blocks, 0):
        finder.learn(errors)
    hidden = finder.choose_hidden_words()
    former = {number: groups[number].variants for number in numbers}
    for number in numbers:
        groups[number].hidden = hidden.get(number, {})
        groups[number].variants = {}
    for number, old, new in _assign(editor, numbers, blocks, 0):
        texts = {former[number].get(old, ""), groups[number].variants[new]}
        if len(texts) > 1:
            editor.manifest.regrouped |= dict.fromkeys(map(compute_variant_key, texts), editor.revision)
    for number in numbers:
        groups[number].learned_variants = len(groups[number].variants)
        groups[number].unlearned = 0
    editor.changed_groups |= numbers


def _has_multiplied(group: IndexedGroup) -> bool:
    learned = group.count - group.unlearned
    factor = 2 if learned < _LARGE_GROUP else 10
    return group.count >= factor * learned or len(group.variants) > 2 * group.learned_variants + _SPARE_VARIANTS


def _assign(
    editor: IndexEditor, numbers: set[int], blocks: Iterable[Block], added_since: int
) -> set[tuple[int, int, int]]:
    """Return the group, the old variant and the new variant of the messages from earlier revisions."""
    groups = editor.manifest.groups
    known = {number: {text: variant for variant, text in groups[number].variants.items()} for number in numbers}
    moves: set[tuple[int, int, int]] = set()
    for block, rows, errors in _iter_errors(editor, numbers, blocks, added_since):
        found = {(one, text): _find_variant(groups[one], known[one], text) for one, text in dict.fromkeys(errors)}
        variants = [found[error] for error in errors]
        records = editor.edit_rows(block).records
        before = zip(records[["group", "variant", "added"]][rows].tolist(), variants, strict=True)
        moves.update((group, old, new) for (group, old, added), new in before if added < editor.revision)
        records["variant"][rows] = variants
    return moves


def _find_variant(group: IndexedGroup, known: dict[str, int], error: str) -> int:
    text = hide_words(error, group.hidden)
    if text not in known and len(known) >= MAX_VARIANTS:
        text = OTHER_VARIANTS
    if text not in known:
        known[text] = min(set(range(MAX_VARIANTS + 1)) - group.variants.keys())
        group.variants[known[text]] = text
    return known[text]


def _iter_errors(
    editor: IndexEditor, numbers: set[int], blocks: Iterable[Block], added_since: int
) -> Iterator[tuple[Block, list[int], list[tuple[int, str]]]]:
    """Yield each segment's matching rows, with their group numbers and exception messages."""
    for block in blocks if numbers else ():
        records = editor.read_rows(block).records
        groups = records["group"].tolist()
        is_due = (
            np.isin(records["group"], list(numbers)) & (records["removal"] == 0) & (records["added"] >= added_since)
        )
        for segment, span in iter_spans(block.segments):
            if rows := (np.flatnonzero(is_due[span]) + span.start).tolist():
                errors = editor.read_columns(segment).get(ERROR, {})
                yield block, rows, [(groups[row], errors.get(row - span.start, "")) for row in rows]
