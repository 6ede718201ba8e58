"""The notes on archived messages, and the reason codes that keep a replay from sending a possible duplicate."""

from dataclasses import dataclass

from django.db.models import QuerySet, TextChoices

from brokers.messages.models import ArchivedMessage


class Doubt(TextChoices):
    """Why an archived message may already be at its target."""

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


@dataclass(frozen=True, slots=True)
class ArchiveNote:
    """Why a message was archived, and whether it may be a duplicate."""

    reason: str = ""
    doubt: Doubt = Doubt.NONE

    @property
    def text(self) -> str:
        return f"{self.reason} {self.doubt.label}".strip()


def count_restored_messages(messages: QuerySet[ArchivedMessage]) -> int:
    """Count the messages that came from a backup, and may have been sent since it was created."""
    return messages.filter(doubt=Doubt.RESTORED).count()
