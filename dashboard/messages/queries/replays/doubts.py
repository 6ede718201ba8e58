"""Groups the messages whose delivery a replay couldn't confirm, and recommends an action for each group."""

from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Final, Literal

from brokers.messages.ledger import doubt_log, ledger
from brokers.messages.ledger.doubt_log import Cause, TargetSearchResult
from brokers.messages.ledger.ledger import LoggedMessage, MessageOutcome
from brokers.messages.ledger.spec import Spec
from dashboard.messages.queries.replays.visible_replays import Replay

Decision = Literal["again", "arrived"]

# No text names a queue, because some users who can see a replay can't see its target.
_CAUSES: Final = {
    Cause.BROKER_RESTART: "RabbitMQ restarted before it confirmed delivery.",
    Cause.WARREN_STOPPED: "Warren stopped before it recorded RabbitMQ’s confirmation.",
    Cause.CONNECTION_LOST: "The connection or channel closed before RabbitMQ confirmed delivery.",
    Cause.BLOCKED: "A memory or disk alarm blocked publishing, so RabbitMQ did not confirm delivery.",
    Cause.NACKED: "RabbitMQ rejected the delivery because a target queue was full or down.",
    Cause.STOPPED_EARLY: "The replay stopped while it was waiting for RabbitMQ to confirm delivery.",
    Cause.REDELIVERED: "After an interruption, RabbitMQ redelivered content that Warren had already handled.",
    Cause.IDENTICAL: "After an interruption, RabbitMQ redelivered content that Warren had already handled.",
    Cause.MARKED_IN_ARCHIVE: "After a crash or a restored backup, the archive may not show what was already sent.",
    Cause.UNKNOWN: "The replay was interrupted before Warren recorded RabbitMQ’s confirmation.",
}
_SEARCHES: Final = {
    TargetSearchResult.NOT_FOUND: "Warren searched the target queue, which had no consumers, and found no match.",
    TargetSearchResult.HAS_CONSUMERS: (
        "Warren did not search the target queue, because consumers were reading that queue."
    ),
    TargetSearchResult.UNSAFE: (
        "Warren did not search the target queue, because reading that queue could drop or reorder messages."
    ),
    TargetSearchResult.TOO_LONG: (
        "The target queue was too long to search: 20,000 messages or more, or too many for the broker’s free memory."
    ),
    TargetSearchResult.SEVERAL_QUEUES: "Warren did not search the target, because the route leads to several queues.",
    TargetSearchResult.NO_QUEUE: "Warren could not determine a target queue from the bindings.",
    TargetSearchResult.FAILED: "Warren tried to search the target queue, but could not read that queue.",
    TargetSearchResult.NOT_TRIED: "Warren did not search the target.",
}
_COMPARISONS: Final = {
    Cause.REDELIVERED: "Warren found a match in its records, but can’t tell a redelivery from an identical message.",
    Cause.IDENTICAL: "The queue held identical messages, so a match may be a separate message.",
}
_DUPLICATE_IS_SAFER: Final = "The outcome is unknown. Sending again may create duplicates, but loses nothing."
_NO_MESSAGE_ID: Final = (
    "Without a message ID, Warren can’t prove that these messages arrived. Expect duplicates, with new replay keys."
)
_REASONS_TO_RESEND: Final = {
    Cause.WARREN_STOPPED: "Some of these messages may never have been sent. The others will arrive twice.",
    Cause.NACKED: "Wait until the target accepts messages. Other queues on the route may get duplicates.",
    Cause.REDELIVERED: _NO_MESSAGE_ID,
    Cause.IDENTICAL: _NO_MESSAGE_ID,
}


@dataclass(frozen=True, slots=True)
class UnconfirmedMessageGroup:
    """Messages that are in doubt for the same reason. `lines` has their positions in the replay's ledger."""

    cause: Cause
    search: TargetSearchResult
    lines: tuple[tuple[int, int], ...]
    decision: Decision
    reason: str

    @property
    def key(self) -> str:
        """The group's identifier in forms."""
        return f"{self.cause}.{self.search}"

    @property
    def cause_description(self) -> str:
        return _CAUSES[self.cause]

    @property
    def delivery_check_description(self) -> str:
        return _COMPARISONS.get(self.cause) or _SEARCHES[self.search]


def group_unconfirmed_messages(replay: Replay) -> list[UnconfirmedMessageGroup]:
    """Group the messages in doubt by cause and by the result of searching the target queue, largest group first."""
    records = doubt_log.read_unconfirmed_batch_records(replay.job.progress)
    lines: defaultdict[tuple[Cause, TargetSearchResult], list[tuple[int, int]]] = defaultdict(list)
    doubts = list(ledger.iter_logged_messages(replay.job.pk, {MessageOutcome.DOUBT}))
    identical = _find_duplicate_content_hashes(replay.job.pk, doubts)
    for line in doubts:
        cause, search = doubt_log.explain_unconfirmed_message(line, records, from_archive=replay.spec.from_archive)
        if cause is Cause.REDELIVERED and line.entry.digest in identical:
            cause = Cause.IDENTICAL
        lines[cause, search].append(line.position)
    groups = [
        UnconfirmedMessageGroup(cause, search, tuple(members), *recommend_whether_to_resend(cause, search, replay.spec))
        for (cause, search), members in lines.items()
    ]
    return sorted(groups, key=lambda group: -len(group.lines))


def _find_duplicate_content_hashes(job_id: int, doubts: list[LoggedMessage]) -> set[bytes]:
    """Return the content hashes of redelivered messages that aren't unique within the replay."""
    redelivered = Counter(line.entry.digest for line in doubts if line.entry.repeat)
    if not redelivered:
        return set()
    handled = Counter(line.entry.digest for line in ledger.iter_logged_messages(job_id) if not line.entry.note)
    return {digest for digest, count in redelivered.items() if max(count, handled[digest]) > 1}


def recommend_whether_to_resend(cause: Cause, search: TargetSearchResult, spec: Spec) -> tuple[Decision, str]:
    """Recommend whether to resend messages whose delivery is uncertain, and give the reason.

    A message that is known to have arrived is not in doubt, so deleting is recommended only if the job was a deletion.
    """
    if spec.deletes:
        return "arrived", "These messages match your selection for deletion."
    if spec.archives:
        return "again", "The archive may get duplicates, but nothing is lost."
    if search is TargetSearchResult.NO_QUEUE:
        return "again", "RabbitMQ drops messages that reach no queue. Check the bindings first."
    if search is TargetSearchResult.NOT_FOUND:
        return "again", "A message that is not in the target queue never arrived, unless it was consumed earlier."
    return "again", _REASONS_TO_RESEND.get(cause, _DUPLICATE_IS_SAFER)
