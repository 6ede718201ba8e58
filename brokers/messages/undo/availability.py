"""Decides whether a new job keeps undo copies, and explains that before it starts."""

from __future__ import annotations

from enum import Enum
from typing import Final

from brokers.messages.archive.space import load_settings, measure_undo_space
from brokers.messages.undo.copies import KEPT_DAYS

# With less, a job would pause almost at once.
_MIN_FREE_BYTES: Final = 64 << 10


class UndoOffer(Enum):
    """Each value is the `undo` field of a preview, which API clients may compare."""

    AVAILABLE = f"Warren keeps an undo copy of each removed message for {KEPT_DAYS} days."
    LOW_SPACE = "The undo copies may not all fit. If their space runs out, the job pauses until you decide."
    FULL = "You cannot undo this. There is no space for the undo copies."
    DISABLED = "You cannot undo this. Undo is disabled."
    SKIPPED = "You cannot undo this."

    @property
    def page_text(self) -> str:
        return PAGE_TEXTS.get(self.value, self.value)

    @property
    def keeps_copies(self) -> bool:
        return self in {UndoOffer.AVAILABLE, UndoOffer.LOW_SPACE}

    @property
    def lacks_space(self) -> bool:
        return self in {UndoOffer.LOW_SPACE, UndoOffer.FULL}

    @property
    def needs_administrator(self) -> bool:
        return self.lacks_space or self is UndoOffer.DISABLED


PAGE_TEXTS: Final = {
    UndoOffer.AVAILABLE.value: f"Originals are kept for {KEPT_DAYS} days.",
    UndoOffer.LOW_SPACE.value: (
        "The originals may not all fit in the archive. If space runs out, the job pauses until you decide."
    ),
    UndoOffer.FULL.value: "You cannot undo this. There is no space to keep the originals.",
}


def check_undo(*, is_wanted: bool = True, needs_space: bool = True) -> UndoOffer:
    """The result doesn't depend on the job's size, which a job that starts without a dry run doesn't know."""
    if not load_settings().is_undo_enabled:
        return UndoOffer.DISABLED
    if not is_wanted:
        return UndoOffer.SKIPPED
    return UndoOffer.FULL if needs_space and not has_undo_space(_MIN_FREE_BYTES) else UndoOffer.AVAILABLE


def has_undo_space(size: float) -> bool:
    """`size` is in bytes before compression, because some bodies don't compress."""
    return size <= measure_undo_space().free_bytes
