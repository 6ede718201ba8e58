"""Resolves a replay's unconfirmed messages by resending them or marking them as arrived.

The work runs as a separate job. If that job is canceled, the messages it has not reached stay unresolved.
"""

from collections import defaultdict
from collections.abc import Iterable

from brokers.jobs.models import Job, JobState
from brokers.messages.errors import ReplayError
from brokers.messages.ledger import attachment, ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.replay_job import load_target_broker, start_replay
from brokers.messages.ledger.spec import (
    HOLD_NONE,
    MessageSelection,
    ResolveSpec,
    UnconfirmedMessages,
    change_options,
    parse_replay_spec,
)
from brokers.registry.models import Broker


def list_doubts(job: Job, lines: Iterable[tuple[int, int]] | None) -> list[ledger.LoggedMessage]:
    """Return a job's messages in doubt. `lines` selects them by (batch, index in batch), and None selects all."""
    places = None if lines is None else set(lines)
    doubts = ledger.iter_logged_messages(job.pk, {MessageOutcome.DOUBT})
    return [line for line in doubts if places is None or line.position in places]


def require_ended_job(job: Job) -> Broker:
    """Return the broker of a job whose messages in doubt can be resolved. Raises ReplayError."""
    if job.broker is None or job.is_live:
        raise ReplayError(
            "Messages in doubt can be resolved only after the replay has ended, and only while its broker is still "
            "in Warren."
        )
    return job.broker


def start_job_for_unconfirmed_messages(
    job: Job, lines: Iterable[tuple[int, int]] | None, by_whom: str, *, again: bool
) -> Job:
    """Start a job that resends messages in doubt with their deduplication keys, or else deletes their originals.

    Raises ReplayError, or BusyError if another job is using the queue.
    """
    broker = require_ended_job(job)
    spec = parse_replay_spec(job.params)
    if again and spec.deletes:
        raise ReplayError("This job has no target, so its messages can’t be sent again.")
    doubts = list_doubts(job, lines)
    if not doubts:
        raise ReplayError("None of these messages is still in doubt.")
    select = MessageSelection(digests=tuple(line.entry.digest.hex() for line in doubts))
    settles = UnconfirmedMessages(job.pk, tuple(line.position for line in doubts))
    if not again:
        resolve = ResolveSpec(
            spec.vhost,
            spec.queue,
            select=select,
            first=len(doubts),
            rate=spec.rate,
            settles=settles,
            from_archive=spec.from_archive,
            undo_of=spec.undo_of,
            keeps_undo=spec.keeps_undo,
        )
        return start_replay(broker, resolve, by_whom)
    keys: defaultdict[str, list[str]] = defaultdict(list)
    for line in doubts:
        keys[line.entry.digest.hex()].append(line.entry.key.decode(errors="replace"))
    edit = attachment.load_attachment(job, spec).edit if spec.is_edited else None
    resend = change_options(
        spec,
        select=select,
        first=len(doubts),
        canary=0,
        settles=settles,
        keys={digest: tuple(earlier) for digest, earlier in keys.items()},
        has_archive_ids=False,
        is_synchronous=False,
        hold_after=HOLD_NONE,
    )
    target = load_target_broker(job, spec)
    return start_replay(broker, resend, by_whom, target, attachment.Attachment(edit=edit) if edit else None)


def copy_outcomes_to_original_replay(settling_job: Job) -> None:
    """Update a replay's log after `settling_job` has resent or deleted its messages in doubt.

    Call this in the transaction that ends `settling_job`. For any other kind of job, nothing happens.
    """
    spec = parse_replay_spec(settling_job.params)
    job = Job.objects.select_for_update().filter(pk=spec.settles.job_id).first() if spec.settles else None
    if spec.settles is None or job is None:
        return
    became: defaultdict[bytes, list[MessageOutcome]] = defaultdict(list)
    for line in ledger.iter_logged_messages(settling_job.pk):
        became[line.entry.digest].append(line.outcome)
    decided = {}
    for line in list_doubts(job, spec.settles.lines):
        outcome = became[line.entry.digest].pop() if became[line.entry.digest] else None
        if outcome is MessageOutcome.DOUBT and spec.target is None:
            # The deletion is in doubt, but the message was certainly not resent.
            decided[line.position] = MessageOutcome.ARRIVED
        elif outcome in _DECIDED:
            decided[line.position] = _DECIDED[outcome]
        elif outcome is None and settling_job.state == JobState.DONE:
            # The whole queue was read without finding the message.
            decided[line.position] = MessageOutcome.MISSING
    ledger.update_message_outcomes(job.pk, decided)
    counts = ledger.count_outcomes(job.pk)
    job.counts |= {"in_doubt": counts[MessageOutcome.DOUBT], "sent": sum(counts[outcome] for outcome in ledger.ARRIVED)}
    if "put_back" in job.counts:
        job.counts["put_back"] = job.counts["sent"]
    job.save(update_fields=["counts"])
    attachment.delete_unneeded_attachment(job)


# Maps the resolution job's outcome to the original message's outcome. That job lists its own in-doubt messages.
_DECIDED = {
    MessageOutcome.SENT: MessageOutcome.SENT_AGAIN,
    MessageOutcome.DOUBT: MessageOutcome.SENT_AGAIN,
    MessageOutcome.DELETED: MessageOutcome.ARRIVED,
}
