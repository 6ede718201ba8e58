"""What a person decides of letters that are in doubt: send them once more, or count them as arrived.

A job does it. Only what it has done by its end counts as decided: of a job that was cancelled, the rest is in doubt as
before.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import msgspec

from brokers.jobs.models import Job, JobState
from brokers.messages.errors import ReplayError
from brokers.messages.replay import ledger
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.replay_job import start
from brokers.messages.replay.spec import HOLD_NONE, ChosenLetters, Settles, Target, spec_of
from brokers.registry.models import Broker


def decide(job: Job, lines: Iterable[tuple[int, int]] | None, by_whom: str, *, again: bool) -> Job:
    """Settle letters of a replay that are in doubt, and return the job that does it.

    `lines` are pages and places in the ledger, None for all in doubt. `again`: each is sent once more, with the replay
    key of its first try; else it is deleted from its queue, since it arrived. Raises ReplayError where nothing is in
    doubt, the replay still runs, or `again` is asked of a job that deletes letters; and BusyError.
    """
    if job.is_live or job.broker is None:
        raise ReplayError("Messages in doubt can be resolved after the replay has ended.")
    spec = spec_of(job.params)
    if again and not spec.target.publishes:
        raise ReplayError("This job has no target. Start a new replay to send these messages.")
    places = None if lines is None else set(lines)
    doubts = [
        line
        for line in ledger.lines(job.pk, {LetterOutcome.DOUBT})
        if places is None or (line.page, line.place) in places
    ]
    if not doubts:
        raise ReplayError("None of these messages is still in doubt.")
    keys: defaultdict[str, list[str]] = defaultdict(list)
    for line in doubts if again else ():
        keys[line.entry.digest.hex()].append(line.entry.key.decode(errors="replace"))
    spec = msgspec.structs.replace(
        spec,
        target=spec.target if again else Target("nowhere"),
        select=ChosenLetters(digests=tuple(line.entry.digest.hex() for line in doubts)),
        keys={which: tuple(those) for which, those in keys.items()},
        first=len(doubts),
        canary=0,
        hold_after=HOLD_NONE,
        settles=Settles(job.pk, tuple((line.page, line.place) for line in doubts)),
    )
    target = Broker.objects.filter(pk=spec.target.broker_id).first() if spec.target.broker_id else None
    return start(job.broker, spec, by_whom, target)


def finish(settling_job: Job) -> None:
    """Write into the ledger of a replay what became of its letters in doubt, once the job that settled them has ended.

    Does nothing for other jobs. To be called within the transaction that ends the job.
    """
    spec = spec_of(settling_job.params)
    job = Job.objects.select_for_update().filter(pk=spec.settles.job_id).first() if spec.settles else None
    if spec.settles is None or job is None:
        return
    became: defaultdict[bytes, list[LetterOutcome]] = defaultdict(list)
    for line in ledger.lines(settling_job.pk):
        became[line.entry.digest].append(line.outcome)
    places, decided = set(spec.settles.lines), {}
    for line in ledger.lines(job.pk, {LetterOutcome.DOUBT}):
        if (line.page, line.place) not in places:
            continue
        outcome = became[line.entry.digest].pop() if became[line.entry.digest] else None
        if outcome is LetterOutcome.DOUBT and not spec.target.publishes:
            # Whether it is deleted is in doubt. That it was not sent again is certain.
            decided[line.page, line.place] = LetterOutcome.ARRIVED
        elif outcome in _DECIDED:
            decided[line.page, line.place] = _DECIDED[outcome]
        elif outcome is None and settling_job.state == JobState.DONE:
            # The whole queue was read, and it was not there.
            decided[line.page, line.place] = LetterOutcome.MISSING
    ledger.mark(job.pk, decided)
    counts = ledger.counts(job.pk)
    job.counts |= {"in_doubt": counts[LetterOutcome.DOUBT], "sent": sum(counts[outcome] for outcome in ledger.ARRIVED)}
    job.save(update_fields=["counts"])


# What a letter in doubt counts as, by what the later job did with it. What that one has in doubt itself is in its list.
_DECIDED = {
    LetterOutcome.SENT: LetterOutcome.SENT_AGAIN,
    LetterOutcome.DOUBT: LetterOutcome.SENT_AGAIN,
    LetterOutcome.DELETED: LetterOutcome.ARRIVED,
}
