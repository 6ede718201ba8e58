"""Letters that came to the inbox since a replay held them when its worker died: which of them were sent.

They were at their delivery limit, so that RabbitMQ took them out of their queue, and with new death headers: only what
these leave alone tells which line of the ledger a letter is.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from django.db import transaction

from brokers.jobs.models import Job
from brokers.messages.identity import lasting
from brokers.messages.models import InboxLetter, Place
from brokers.messages.replay import ledger
from brokers.messages.replay.ledger import LedgerLine, LetterOutcome
from brokers.messages.replay.replay_job import source_of
from brokers.messages.replay.spec import REPLAY

MAY_BE_SENT = "Possible duplicate: a replay was interrupted after sending this message or an identical one."
# What a line of the ledger becomes once its letter is in the inbox; the first of these that fits is the letter.
_BECOMES = {
    LetterOutcome.FOUND: LetterOutcome.ARRIVED,
    LetterOutcome.DOUBT: LetterOutcome.STORED,
    LetterOutcome.UNROUTABLE: LetterOutcome.MISSING,
    LetterOutcome.REFUSED: LetterOutcome.MISSING,
    LetterOutcome.HELD: LetterOutcome.MISSING,
    LetterOutcome.SENT: LetterOutcome.SENT,
}
_ORDER = list(_BECOMES)


def judge(broker_id: int, vhost: str, queue: str, rows: Sequence[InboxLetter]) -> None:
    """Let letters that arrived leave the inbox again, and note at others that they may have been sent."""
    job = Job.objects.filter(kind=REPLAY, source=source_of(broker_id, vhost, queue)).order_by("-pk").first()
    if job is None:
        return
    ledger.doubt_what_was_not_confirmed(job.pk)
    by_digest: defaultdict[bytes, list[LedgerLine]] = defaultdict(list)
    for line in ledger.lines(job.pk, _ORDER):
        if line.entry.lasting:
            by_digest[line.entry.lasting].append(line)
    outcomes: dict[tuple[int, int], LetterOutcome] = {}
    with transaction.atomic():
        for row in rows:
            lines = by_digest[lasting(bytes(row.properties), bytes(row.body), queue)]
            if not lines:
                continue
            line = min(lines, key=lambda line: _ORDER.index(line.outcome))
            lines.remove(line)
            outcomes[line.page, line.place] = _BECOMES[line.outcome]
            if line.outcome is LetterOutcome.FOUND:
                row.place, row.job, row.body = Place.REPLAYED, job, b""
                row.note = ""
            elif line.outcome in {LetterOutcome.DOUBT, LetterOutcome.SENT}:
                row.note = MAY_BE_SENT
        InboxLetter.objects.bulk_update(rows, ["place", "job", "body", "note"], batch_size=200)
        ledger.mark(job.pk, outcomes)
