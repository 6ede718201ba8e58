"""Request and response schemas for existing replays and their messages."""

from typing import Annotated, Literal

from ninja import Schema
from pydantic import Field

from brokers.jobs.models import JobState
from brokers.messages.ledger.doubt_log import Cause, TargetSearchResult
from brokers.messages.sending.watch.replay_outcome import Outcome
from brokers.messages.sending.watch.result_warnings import build_script_counts
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.common.confirmations.api import Confirmable
from dashboard.core.api.schemas import Moment, Number, PageQuery, StrictSchema, Text, format_timestamp
from dashboard.messages.api.message_schemas import RevealQuery
from dashboard.messages.queries.replays.ledger import BY_NAME, NAMES, LedgerMessage
from dashboard.messages.queries.replays.visible_replays import Replay

StateName = Literal["queued", "running", "waiting", "paused", "done", "failed", "cancelled"]
OutcomeName = Literal[
    "sending",
    "sent",
    "in_doubt",
    "unroutable",
    "refused",
    "held",
    "arrived",
    "sent_again",
    "deleted",
    "missing",
    "found",
    "stored",
    "sent_before",
]


class Decision(Confirmable):
    """A decision to either resend a replay's unconfirmed messages or mark them as delivered."""

    again: bool = Field(
        strict=True,
        description="True: send the messages again, or archive them if the job archives. False: mark them as delivered "
        "and delete them from their queue.",
    )
    lines: list[Annotated[str, Field(pattern=r"^[0-9]{1,9}-[0-9]{1,9}$")]] | None = Field(
        None,
        min_length=1,
        max_length=10_000,
        description="The `line` values of the messages. Null selects all messages in doubt.",
    )


class DoesntRetry(StrictSchema):
    """The queue whose consumer doesn't retry by publishing."""

    queue: Text = Field(description="One of the replay's `retry_questions`.")


class Counts(Schema):
    """Message counts by outcome."""

    total: int | None = Field(description="The number of messages to replay. Null until the replay starts.")
    sent: int = Field(description="Confirmed by the target and removed from the source.")
    in_doubt: int = Field(description="Sent but not confirmed. A user must decide whether to send them again.")
    unroutable: int = Field(
        description="Unroutable, or rejected by the broker. These messages are still in the source."
    )
    held: int = Field(description="Held back. Each message's `note` gives the reason. Includes `damaged`.")
    damaged: int = Field(description="Stored messages that were skipped, because they can't be decrypted.")
    left: int | None = Field(
        description="Messages left in the source after the last pass. Null until the first pass ends."
    )
    came_back: int = Field(description="Sent and then dead-lettered again. This can rise after the replay ends.")
    deleted: int = Field(description="Deleted on request.")
    put_back: int = Field(description="Returned to the queue or the archive by a put-back job.")
    to_inbox: int = Field(description="Archived instead of sent, because requeuing would have destroyed them.")
    sent_before: int = Field(description="Already replayed or archived earlier, but redelivered by the broker.")
    safety_copies: int = Field(description="Copies kept in the archive, because their delivery is not certain.")
    possible_loss: int = Field(
        description="1 if a node restarted, and a classic dead-letter queue may have lost new messages. Otherwise 0."
    )
    missing: int = Field(description="In the queue at the start, but gone when the replay reached them.")
    in_doubt_gone: int = Field(
        description="The minimum number of messages in doubt that had left the queue by the end."
    )


class Goal(Schema):
    """The destination of a replay. If you don't have access to it, every field except `kind` is null."""

    kind: Literal["origin", "own_queue", "queue", "exchange", "inbox", "nowhere"] = Field(
        description=(
            "`own_queue`: each message's source queue. `inbox`: Warren's archive. `nowhere`: the messages are deleted."
        )
    )
    broker_id: int | None
    vhost: str | None
    queue: str | None
    exchange: str | None
    key: str | None


class ReplayItem(Schema):
    """A replay."""

    id: int
    state: str = Field(
        description="`waiting`: the test batch was sent, and the replay is waiting for `resume`.",
        json_schema_extra={"enum": list(JobState.values)},
    )
    sentence: str = Field(description="A summary of the replay's status.")
    outcome: str = Field(
        description="What became of the messages. `succeeded` means that consumers processed them.",
        json_schema_extra={"enum": [outcome.value for outcome in Outcome]},
    )
    outcome_summary: str = Field(description="The outcome in words, with its evidence or the next step.")
    watching: bool = Field(description="True while Warren is checking the sent messages and updating `outcome`.")
    broker_id: int | None = Field(description="Null if the broker was removed from Warren.")
    vhost: str
    queue: str
    inbox: bool = Field(description="True if the messages came from Warren's archive or from undo copies.")
    undo_of: int | None = Field(description="The job whose undo copies this job reads.")
    keeps_undo: bool = Field(description="True if the job keeps an undo copy of each message that it removes.")
    is_put_back: bool = Field(description="True if the job returns messages to where they came from.")
    to: Goal
    first: int | None
    rate: Number | None
    canary: int
    stop_after: int | None
    pause_on_failures: bool
    max_backlog: int | None
    counts: Counts
    retry_questions: list[str] = Field(
        description="Target queues for which messages were held back, or undo copies don't expire, until someone "
        "answers that the consumer doesn't retry."
    )
    started_by: str
    created_at: Moment
    started_at: Moment | None
    ended_at: Moment | None


class StartedReplay(ReplayItem):
    """A replay that was just started."""

    warnings: list[str] = Field(description="How unclear values were read. A dry run finds more risks.")
    collected_note: str = Field("", description="Where the other messages are, if Warren collects the queue.")


class LedgerLetter(Schema):
    """A message in a replay, with its outcome."""

    line: str = Field(description="Identifies this entry in the replay's message list.")
    outcome: str = Field(json_schema_extra={"enum": list(BY_NAME)})
    exchange: str = Field(
        description=("The target exchange. Empty for the default exchange, or if you don't have access to the target.")
    )
    routing_key: str
    message_id: str | None
    digest: str = Field(description="A stable identifier for the message.")
    size: int = Field(description="The body size in bytes.")
    replays: int = Field(description="The number of earlier replays of this message.")
    note: str = Field(description="Why the message was not sent.")
    at: Moment = Field(description="When the message was recorded, before sending.")
    settled_at: Moment | None = Field(description="When the outcome was recorded.")


class DoubtAdvice(Schema):
    """Advice on whether to resend a group of messages whose delivery was not confirmed."""

    cause: str = Field(json_schema_extra={"enum": [cause.value for cause in Cause]})
    search: str = Field(
        description="The result of searching the target, or why it was not searched.",
        json_schema_extra={"enum": [search.value for search in TargetSearchResult]},
    )
    explanation: str = Field(description="What was interrupted, and what Warren checked.")
    again: bool = Field(description="The recommended value of `again` for resolving these messages.")
    reason: str = Field(description="Why Warren recommends this decision.")
    lines: list[str] = Field(description="The `line` values of the messages.")


class DoubtReport(Schema):
    """A replay's messages whose delivery was not confirmed, grouped by cause."""

    groups: list[DoubtAdvice]


class ReplaysQuery(PageQuery):
    """Filters for replays."""

    state: StateName | None = None
    broker_id: BrokerId | None = Field(None, description="Only replays from this broker.")


class LedgerQuery(PageQuery, RevealQuery):
    """Filters for a replay's messages."""

    outcome: OutcomeName | None = None
    format: Literal["json", "csv"] = Field("json", description="`csv` returns all messages without pagination.")


def serialize_replay(replay: Replay) -> ReplayItem:
    job, spec, result = replay.job, replay.spec, replay.result
    return ReplayItem(
        id=job.pk,
        state=job.state,
        sentence=replay.status_message or replay.stall_reason,
        outcome=result.outcome,
        outcome_summary=result.summary,
        watching=job.follow_up_ms is not None,
        broker_id=job.broker_id,
        vhost=spec.vhost,
        queue=spec.queue,
        inbox=spec.from_archive,
        undo_of=spec.undo_of,
        keeps_undo=spec.keeps_undo,
        is_put_back=spec.is_put_back,
        to=_serialize_target(replay),
        first=spec.first,
        rate=spec.rate,
        canary=spec.canary,
        stop_after=spec.stop_after,
        pause_on_failures=spec.pause_on_failures,
        max_backlog=spec.max_backlog,
        counts=Counts(
            total=job.counts.get("total"),
            left=job.counts.get("left"),
            **build_script_counts(
                {name: replay.get_message_count(name) for name in Counts.model_fields.keys() - {"total", "left"}}
            ),
        ),
        retry_questions=replay.retry_questions,
        started_by=job.by_whom,
        created_at=format_timestamp(job.created_ms) or "",
        started_at=format_timestamp(job.started_ms),
        ended_at=format_timestamp(job.ended_ms),
    )


def _serialize_target(replay: Replay) -> Goal:
    target = replay.spec.target
    no_target = "inbox" if replay.spec.archives else "nowhere"
    fields = dict.fromkeys(Goal.model_fields) | {"kind": target.kind if target else no_target}
    if not replay.hides_target:
        fields |= {"broker_id": replay.target.pk if replay.target else None, "vhost": replay.spec.target_vhost}
    if target and not replay.hides_target:
        exchange = target.exchange if target.kind == "exchange" else None
        fields |= {"queue": target.queue or None, "exchange": exchange, "key": target.routing_key_for_display}
    return Goal.model_validate(fields)


def serialize_ledger_entry(entry: LedgerMessage) -> LedgerLetter:
    return LedgerLetter(
        line=entry.line,
        outcome=NAMES[entry.outcome],
        exchange=entry.exchange,
        routing_key=entry.routing_key,
        message_id=entry.message_id or None,
        digest=entry.digest,
        size=entry.size,
        replays=entry.replays,
        note=entry.note,
        at=format_timestamp(entry.written_ms) or "",
        settled_at=format_timestamp(entry.settled_ms),
    )
