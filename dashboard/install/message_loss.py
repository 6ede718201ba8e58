"""The confirmation that every command requires before it deletes stored messages."""

from dataclasses import dataclass

from django.db.models import Count, QuerySet, Sum

from brokers.core.units.plurals import format_count_with_noun
from brokers.messages.models import ArchivedMessage, ArchiveKey, ArchiveSegment, Place, Reason
from brokers.messages.store.segments import can_decrypt

_MAX_LISTED = 20


class UnconfirmedLossError(Exception):
    """Nothing was changed. The user sees the message."""


@dataclass(frozen=True, slots=True)
class MessageLoss:
    """`label` names the kind of message and where the messages are from."""

    label: str
    count: int

    def __str__(self) -> str:
        return f"{self.label}: {self.count:,}"


def require_confirmed_loss(losses: list[MessageLoss], expected: int, advice: str) -> None:
    """Raise UnconfirmedLossError unless nothing is lost, or the user gave the exact total."""
    total = sum(loss.count for loss in losses)
    if total in {0, expected}:
        return
    lines = [f"This would permanently delete {format_count_with_noun(total, 'stored message')}:"]
    lines += [f"  {loss}" for loss in losses[:_MAX_LISTED]]
    if rest := losses[_MAX_LISTED:]:
        lines.append(f"  others: {sum(loss.count for loss in rest):,}")
    lines.append(f"Nothing was changed. {advice} To delete the messages, add `--expected-messages {total}`.")
    raise UnconfirmedLossError("\n".join(lines))


def find_unreadable_segments(using: str) -> QuerySet[ArchiveSegment]:
    """Return the segments that need a key that is not in the key list."""
    keys = [key.pk for key in ArchiveKey.objects.using(using) if not can_decrypt(key)]
    return ArchiveSegment.objects.using(using).filter(key__in=keys)


def count_losses(segments: QuerySet[ArchiveSegment]) -> list[MessageLoss]:
    """Count the messages in these segments by kind and queue."""
    rows = ArchivedMessage.objects.filter(segment__in=segments).values_list("broker__name", "vhost", "queue")
    of_jobs = segments.values_list("key__broker__name", "key__vhost", "key__queue")
    kinds = {
        "archived messages": sorted(rows.exclude(place=Place.COPY).annotate(Count("pk"))),
        "safety copies": sorted(rows.filter(place=Place.COPY).annotate(Count("pk"))),
        "undo copies": sorted(of_jobs.filter(key__reason=Reason.UNDO).annotate(Sum("count"))),
        "edited messages": sorted(of_jobs.filter(key__reason=Reason.EDIT).annotate(Sum("count"))),
    }
    return [
        MessageLoss(f"{kind} from {queue} ({broker}, vhost {vhost})", count)
        for kind, counts in kinds.items()
        for broker, vhost, queue, count in counts
    ]
