"""Validates notes submitted through the form or the API."""

import unicodedata
from dataclasses import dataclass

from brokers.core.clock import DAY_MS
from brokers.timeline.annotations.models import LONGEST, Annotation

# A note's time must be between the year 2000 and one year from now.
EARLIEST_MS = 946_684_800_000
AHEAD_MS = 366 * DAY_MS
LONGEST_PATTERN = 255
INVALID_START = "Enter a time between the year 2000 and one year from now."
INVALID_END = "The end must be after the start, or empty."


@dataclass(frozen=True, slots=True)
class NoteDocument:
    """A submitted note. Times are in Unix milliseconds, or None if missing or invalid."""

    kind: str
    text: str
    at_ms: int | None
    end_ms: int | None = None
    broker_id: int | None = None
    vhost: str | None = None
    queues: str = ""

    @property
    def clean_text(self) -> str:
        """The text on a single line, without control characters."""
        printable = "".join(" " if unicodedata.category(message)[0] == "C" else message for message in self.text)
        return " ".join(printable.split())


def validate_note(note: NoteDocument, now_ms: int) -> dict[str, str]:
    """Return an error message for each invalid field. The result is empty if the note is valid."""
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
    if len(note.queues) > LONGEST_PATTERN or not note.queues.isprintable():
        errors["queues"] = f"Enter a queue name or a pattern such as payments.*, at most {LONGEST_PATTERN} characters."
    return errors
