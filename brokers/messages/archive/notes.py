"""The notes on archived messages, and the reason codes that keep a replay from sending a possible duplicate."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from django.db.models import Count, QuerySet, TextChoices

from brokers.messages.models import ArchivedMessage


class Doubt(TextChoices):
    """Why an archived message may already be at its target.

    The label is also written to the note, where a process of release 1.1 looks for it.
    """

    NONE = "", ""
    ARCHIVED_BEFORE = (
        "archived_before",
        (
            "Possible duplicate: an identical message was archived earlier, and Warren stopped before the broker "
            "confirmed its removal from the queue."
        ),
    )
    SENT = "sent", "Possible duplicate: a replay was interrupted after sending this message or an identical one."
    RESTORED = (
        "restored",
        "Possibly already sent: a restored backup doesn't show what happened to this message afterward.",
    )
    # Stands for any code that a later release wrote.
    OTHER = "other", "This message may be a duplicate."

    @classmethod
    def _missing_(cls, _value: object) -> Doubt:
        return cls.OTHER


# Archive rows up to 1.1 and ledgers up to 1.2 have only the note. The first match applies.
_FORMER_NOTES: Final = {
    "Possibly already sent: a restored backup": Doubt.RESTORED,
    "Possible duplicate: an identical message was archived": Doubt.ARCHIVED_BEFORE,
    "Possible duplicate: a replay was interrupted": Doubt.SENT,
    "Perhaps a double: a replay": Doubt.SENT,
    "Perhaps a double:": Doubt.ARCHIVED_BEFORE,
}


@dataclass(frozen=True, slots=True)
class ArchiveNote:
    """Why a message was archived, and whether it may be a duplicate."""

    reason: str = ""
    doubt: Doubt = Doubt.NONE

    @property
    def text(self) -> str:
        return f"{self.reason} {self.doubt.label}".strip()


def read_doubt(code: str | None, note: str) -> Doubt:
    """Interpret a row's `doubt` and `note` columns, whichever release wrote them."""
    if code is not None:
        return Doubt(code)
    return next((doubt for text, doubt in _FORMER_NOTES.items() if text in note), Doubt.NONE)


def get_duplicate_warning(row: ArchivedMessage) -> str:
    """Return why the message may already have been sent, or an empty string."""
    return str(read_doubt(row.doubt, row.note).label)


def count_restored_messages(messages: QuerySet[ArchivedMessage]) -> int:
    """Count the messages that came from a backup, and may have been sent since it was created."""
    counts = messages.order_by().values_list("doubt", "note").annotate(Count("pk"))
    return sum(count for code, note, count in counts if read_doubt(code, note) is Doubt.RESTORED)
