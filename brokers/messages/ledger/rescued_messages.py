"""Checks whether messages recovered after a crash were already replayed.

The messages are recovered from the crashed replay's temporary dead-letter queue and compared with its log. The
comparison ignores x-death headers, which changed when the messages entered that queue.
"""

from collections import defaultdict
from collections.abc import Sequence

from django.db import transaction

from brokers.messages.identity import compute_digest_ignoring_dead_lettering
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import LoggedMessage, MessageOutcome
from brokers.messages.ledger.replay_job import get_exclusive_jobs
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.models import ArchivedMessage, Place, Reason
from brokers.messages.signals import store_changed
from brokers.messages.store import safety_copies
from brokers.messages.store.contents import read_content
from brokers.messages.store.notes import Doubt

# A ledger line's new outcome once its message is archived, in order of matching priority.
_BECOMES = {
    MessageOutcome.FOUND: MessageOutcome.ARRIVED,
    MessageOutcome.DOUBT: MessageOutcome.STORED,
    MessageOutcome.UNROUTABLE: MessageOutcome.MISSING,
    MessageOutcome.REFUSED: MessageOutcome.MISSING,
    MessageOutcome.HELD: MessageOutcome.MISSING,
    MessageOutcome.SENT: MessageOutcome.SENT,
}
_ORDER = list(_BECOMES)


def mark_already_replayed_messages(broker_id: int, vhost: str, queue: str, rows: Sequence[ArchivedMessage]) -> None:
    """Update newly archived messages to show which ones a crashed replay had already sent.

    Messages that were found at the replay's target become safety copies. Others that may have been sent are marked as
    possible duplicates.
    """
    job = get_exclusive_jobs(broker_id, vhost, queue).filter(kind=REPLAY).order_by("-pk").first()
    if job is None:
        return
    ledger.mark_pending_messages_as_possibly_sent(job.pk)
    by_digest: defaultdict[bytes, list[LoggedMessage]] = defaultdict(list)
    for line in ledger.iter_logged_messages(job.pk, _ORDER):
        if line.entry.lasting:
            by_digest[line.entry.lasting].append(line)
    outcomes: dict[tuple[int, int], MessageOutcome] = {}
    with transaction.atomic():
        for row in rows:
            lines = by_digest[
                compute_digest_ignoring_dead_lettering(read_content(row).properties, read_content(row).body, queue)
            ]
            if not lines:
                continue
            line = min(lines, key=lambda line: _ORDER.index(line.outcome))
            lines.remove(line)
            outcomes[line.batch, line.place] = _BECOMES[line.outcome]
            if line.outcome is MessageOutcome.FOUND:
                row.place = Place.COPY
                row.job = job
                row.note = safety_copies.FOUND_AT_TARGET
            elif line.outcome in {MessageOutcome.DOUBT, MessageOutcome.SENT}:
                row.doubt = Doubt.SENT
                row.note = Doubt.SENT.label
            stored = ArchivedMessage.objects.filter(pk=row.pk, place=Place.HERE)
            stored.update(place=row.place, job=row.job, note=row.note, doubt=row.doubt)
        store_changed.send(ArchivedMessage, reason=Reason.ARCHIVED, broker_id=broker_id, vhost=vhost, queue=queue)
        ledger.update_message_outcomes(job.pk, outcomes)
