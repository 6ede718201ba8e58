"""Decides whether a new job keeps undo copies, and explains that before it starts."""

from enum import Enum
from typing import Final

from brokers.messages.sending.undo.eviction import UndoSpace
from brokers.messages.store.space import load_settings
from brokers.messages.store.undo_copies import KEPT_DAYS

DELETE_WITHOUT_UNDO: Final = (
    "To delete without undo, select “Don’t keep the originals for undo”, or set keep_undo to false in the API."
)


class UndoOffer(Enum):
    """Each value is the `undo` field of a preview, which API clients may compare."""

    AVAILABLE = f"Warren keeps an undo copy of each removed message for {KEPT_DAYS} days."
    # A replay that must drop its own first copies.
    PARTIAL = (
        f"Warren keeps undo copies for up to {KEPT_DAYS} days. If their space runs out, the job drops the oldest "
        "copies of acked messages, or pauses if there are none."
    )
    LOW_SPACE = "The undo copies may not all fit. If their space runs out, the job pauses until you decide."
    # A deletion that a request waits for, and so can't pause.
    FULL = "There is no space for the undo copies. Free up space, or set keep_undo to false."
    DISABLED = "You cannot undo this. Undo is disabled."
    SKIPPED = "You cannot undo this."

    @property
    def page_text(self) -> str:
        return PAGE_TEXTS.get(self.value, self.value)

    @property
    def keeps_copies(self) -> bool:
        return self not in {UndoOffer.DISABLED, UndoOffer.SKIPPED}

    @property
    def lacks_space(self) -> bool:
        return self in {UndoOffer.LOW_SPACE, UndoOffer.FULL}

    @property
    def needs_administrator(self) -> bool:
        return self.lacks_space or self is UndoOffer.DISABLED


PAGE_TEXTS: Final = {
    UndoOffer.AVAILABLE.value: f"Originals are kept for {KEPT_DAYS} days.",
    UndoOffer.PARTIAL.value: (
        f"Originals are kept for {KEPT_DAYS} days. If the undo space runs out, acked ones are dropped earlier."
    ),
    UndoOffer.LOW_SPACE.value: (
        "The originals may not all fit in the archive. If space runs out, the job pauses until you decide."
    ),
    UndoOffer.FULL.value: "There is no space to keep the originals. Free up space, or delete without keeping them.",
}


def check_undo(*, is_wanted: bool = True) -> UndoOffer:
    """The result doesn't depend on the free space, because a job that lacks space pauses."""
    if not load_settings().is_undo_enabled:
        return UndoOffer.DISABLED
    return UndoOffer.AVAILABLE if is_wanted else UndoOffer.SKIPPED


def forecast_undo_space(count: int, mean_size: float, *, is_replay: bool) -> UndoOffer:
    """Return the offer for a job that keeps copies. `mean_size` is in bytes."""
    size = count * mean_size
    obtainable = UndoSpace().measure_obtainable(size)
    if size <= obtainable:
        return UndoOffer.AVAILABLE
    if is_replay and mean_size <= obtainable:
        return UndoOffer.PARTIAL
    return UndoOffer.LOW_SPACE
