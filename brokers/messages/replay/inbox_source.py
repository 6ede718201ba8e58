"""Letters of the inbox, for a replay: each has a row, so that a crash leaves no question which it was."""

from __future__ import annotations

from collections.abc import Sequence

from brokers.jobs.running_job import RunningJob
from brokers.messages import inbox_storage
from brokers.messages.models import InboxLetter, Place
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.page import Page, PageLetter, SourceLetter
from brokers.messages.replay.safety_queue_letters import MAY_BE_SENT
from brokers.rabbitmq.amqp.channel import Delivery

_BATCH = 400
_PLACES = {
    LetterOutcome.SENT: Place.REPLAYED,
    LetterOutcome.DELETED: Place.DISCARDED,
    LetterOutcome.SENT_BEFORE: Place.REPLAYED,
}
# A message with one of these in its note may already be at its target. Earlier releases stored the last wording.
_DOUBTS = (inbox_storage.MAY_BE_DOUBLE, MAY_BE_SENT, inbox_storage.RESTORED, "Perhaps a double:")
IN_DOUBT = "A replay was interrupted and may have sent this message."


def return_what_was_not_confirmed(job_id: int) -> None:
    """Whatever was leaving when a run broke off is in the inbox again, in doubt."""
    InboxLetter.objects.filter(job_id=job_id, place=Place.LEAVING).update(place=Place.HERE, note=IN_DOUBT)


class InboxSource:
    """The letters of a queue that are in the inbox, up to the row `newest`, the oldest first."""

    one_at_a_time = owes = prefers_batches = False

    def __init__(self, running: RunningJob, vhost: str, queue: str, newest: int | None, *, settles: bool) -> None:
        self.exhausted = False
        self._job = running.job
        here = InboxLetter.objects.filter(broker=running.job.broker, vhost=vhost, queue=queue, place=Place.HERE)
        # Those of this replay that could not leave are not tried again.
        here = here.exclude(job_id=running.job.pk).order_by("pk")
        # A replay that 0.1.0 began may not know the newest.
        self._here = here if newest is None else here.filter(pk__lte=newest)
        self._last = 0
        # A person has decided on them.
        self._settles = settles

    def beat(self) -> None:
        """Nothing holds the inbox: `claim` decides who gets a letter."""

    def read(self) -> Sequence[SourceLetter]:
        """Return the next letters, as many as fit into memory."""
        rows = inbox_storage.batch(self._here.filter(pk__gt=self._last), _BATCH)
        self.exhausted = not rows
        if rows:
            self._last = rows[-1].pk
        return [SourceLetter(letter_of(row), bytes(row.digest), row=row, doubt=self._doubt(row)) for row in rows]

    def claim(self, letters: list[PageLetter]) -> list[PageLetter]:
        """Return those that nobody else has: somebody may be putting letters back into their queue."""
        rows = [letter.source.row for letter in letters if letter.source.row is not None]
        ours = inbox_storage.leaving(rows, self._job)
        return [letter for letter in letters if letter.source.row is not None and letter.source.row.pk in ours]

    def settle(self, page: Page) -> None:
        """Write into the rows what became of their letters. What has left keeps its row, without the body."""
        rows = []
        for letter in page.letters:
            row = letter.source.row
            if row is None:
                continue
            row.place, row.job = _PLACES.get(letter.outcome, Place.HERE), self._job
            left = row.place != Place.HERE
            if letter.outcome is LetterOutcome.INTENT:
                row.job = None  # it was not published, and can go another time
            else:
                row.note = "" if left else letter.entry.note or letter.outcome.words
            row.body = b"" if left else row.body
            rows.append(row)
        InboxLetter.objects.bulk_update(rows, ["place", "job", "note", "body"], batch_size=200)

    def forget(self, letters: Sequence[SourceLetter]) -> None:
        """`settle` has done it."""

    def keep(self, letters: Sequence[SourceLetter], why: str) -> None:
        """A letter stays where it is."""

    def lasting(self, letter: SourceLetter) -> bytes:
        """Nothing destroys a letter of the inbox."""
        del letter
        return b""

    def stop(self) -> None:
        """Read no more letters."""
        self.exhausted = True

    def finish(self) -> None:
        """Nothing has to be returned."""

    def _doubt(self, row: InboxLetter) -> str:
        return "" if self._settles else doubt_of(row.note)


def doubt_of(note: str) -> str:
    """Return an archived message's note if it says that the message may have been sent already, else ""."""
    return note if any(doubt in note for doubt in _DOUBTS) else ""


def letter_of(row: InboxLetter) -> Delivery:
    """Return a letter of the inbox as it came from its queue."""
    return Delivery(
        0, row.redelivered, bytes(row.exchange), bytes(row.routing_key), bytes(row.properties), bytes(row.body)
    )
