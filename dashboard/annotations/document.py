"""A note as the form and the API send it, checked: a sentence for each field that can’t be taken. Pure."""

from __future__ import annotations

import unicodedata
from dataclasses import dataclass

from dashboard.annotations.models import LONGEST, Annotation

# Nobody watched a broker before, and nobody plans further ahead.
EARLIEST_MS = 946_684_800_000
AHEAD_MS = 366 * 86_400_000
INVALID_START = "Enter a time between the year 2000 and one year from now."
INVALID_END = "The end must be after the start, or empty."


@dataclass(frozen=True, slots=True)
class NoteDocument:
    """A note; times in Unix ms, None where there is none or it could not be read."""

    kind: str
    text: str
    at_ms: int | None
    end_ms: int | None = None
    broker_id: int | None = None
    vhost: str | None = None

    @property
    def clean_text(self) -> str:
        """The text on one line, without what can't be seen."""
        printable = "".join(" " if unicodedata.category(letter)[0] == "C" else letter for letter in self.text)
        return " ".join(printable.split())


def problems(note: NoteDocument, now_ms: int) -> dict[str, str]:
    """Return a sentence for each field that can't be taken; nothing where the note can be written."""
    errors: dict[str, str] = {}
    if note.kind not in Annotation.Kind.values:
        errors["kind"] = f"Choose one of: {', '.join(Annotation.Kind.values)}."
    if not note.clean_text:
        errors["text"] = "Describe what happened."
    elif len(note.clean_text) > LONGEST:
        errors["text"] = f"A note can have at most {LONGEST} characters. This one has {len(note.clean_text)}."
    if note.at_ms is None or not EARLIEST_MS <= note.at_ms <= now_ms + AHEAD_MS:
        errors["at"] = INVALID_START
    elif note.end_ms is not None and not note.at_ms <= note.end_ms <= now_ms + AHEAD_MS:
        errors["end"] = INVALID_END
    if note.vhost is not None and note.broker_id is None:
        errors["vhost"] = "Select a broker for this vhost."
    return errors
