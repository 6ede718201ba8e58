"""Lets users edit a JSON message body without seeing its masked (sensitive) values.

The editor shows a placeholder for each masked value, and the real values are put back afterward. Moving a placeholder
is not allowed, because its value could end up in a field that isn't masked. Placeholders are numbered so that
reordering array items is detected as a move.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from brokers.messages.content.masking.rules import MASK
from dashboard.messages.actions.message_edits import apply_body_edit

_PLACEHOLDER: Final = re.compile(f'"{MASK} #[0-9]+"')
_SEPARATORS: Final = re.compile(r"[ \t\r\n,:]*")
MASKS_CHANGED: Final = "Masked values can’t be changed, moved or removed. Undo that part of your edit."


class EditError(ValueError):
    """An edit to a message body can't be applied. The error message tells the user how to fix it."""


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("an object has the same key twice")
    return fields


_decoder = json.JSONDecoder(object_pairs_hook=_reject_duplicate_keys)


@dataclass(frozen=True, slots=True)
class EditableBody:
    """`text` has placeholders for the masked values, and is safe to show. `hidden` has those values, as JSON."""

    text: str
    hidden: tuple[str, ...] = ()

    def apply_edit(self, typed: str) -> bytes:
        """Return the edited body with each placeholder replaced by its original value. Raises EditError."""
        edited = apply_body_edit(self.text, typed)
        if not self.hidden:
            if edited.count(MASK) > self.text.count(MASK):
                raise EditError(f"Replace {MASK} with a real value.")
            return edited.encode()
        try:
            masks = list(_find_masked_strings(_decoder.decode(edited), ()))
        except (ValueError, RecursionError) as error:
            raise EditError(f"A body with masked values must stay valid JSON: {error}.") from error
        first, *rest = _PLACEHOLDER.split(edited)
        if masks != list(_find_masked_strings(_decoder.decode(self.text), ())) or len(rest) != len(self.hidden):
            raise EditError(MASKS_CHANGED)
        return "".join([first, *(value + text for value, text in zip(self.hidden, rest, strict=True))]).encode()


def replace_masked_values_with_placeholders(text: str, masked_text: str) -> EditableBody | None:
    """`masked_text` is the same body after masking. Return None if either text isn't valid JSON."""
    try:
        value, masked = _decoder.decode(text), _decoder.decode(masked_text)
        spans = list(_find_masked_ranges(text, len(text) - len(text.lstrip(" \t\r\n")), value, masked))
    except ValueError, RecursionError:
        return None
    starts, ends = [*(start for start, _ in spans), len(text)], [0, *(end for _, end in spans)]
    first, *rest = (text[end:start] for end, start in zip(ends, starts, strict=True))
    shown = first + "".join(f'"{MASK} #{number}"{part}' for number, part in enumerate(rest, 1))
    return EditableBody(shown, tuple(text[start:end] for start, end in spans))


def _find_masked_ranges(text: str, start: int, value: Any, masked: Any) -> Iterator[tuple[int, int]]:
    """Yield the (start, end) offsets in the JSON `text` of each value that masking hides.

    `value` is the parsed JSON value at offset `start`, and `masked` is that value after masking.
    """
    if (
        isinstance(value, dict)
        and isinstance(masked, dict)
        and list(value) == list(masked)
        and MASK not in "".join(value)
    ):
        members = list(zip(value.values(), masked.values(), strict=True))
    elif isinstance(value, list) and isinstance(masked, list) and len(value) == len(masked):
        members = list(zip(value, masked, strict=True))
    else:
        if value != masked or isinstance(value, dict) or (isinstance(value, str) and MASK in value):
            yield start, _decoder.raw_decode(text, start)[1]
        return
    at = start + 1
    for member, masked_member in members:
        if isinstance(value, dict):
            at = _decoder.raw_decode(text, _skip_separators(text, at))[1]
        at = _skip_separators(text, at)
        yield from _find_masked_ranges(text, at, member, masked_member)
        at = _decoder.raw_decode(text, at)[1]


def _skip_separators(text: str, at: int) -> int:
    match = _SEPARATORS.match(text, at)
    return match.end() if match else at


def _find_masked_strings(value: Any, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], str]]:
    """Yield the path and text of each JSON key or string that contains the masking placeholder."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _find_masked_strings(key, (*path, "key"))
            yield from _find_masked_strings(member, (*path, "value", key))
    elif isinstance(value, list):
        for index, member in enumerate(value):
            yield from _find_masked_strings(member, (*path, index))
    elif isinstance(value, str) and MASK in value:
        yield path, value
