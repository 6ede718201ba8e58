"""Request and response schemas for replays."""

from __future__ import annotations

from typing import Annotated, Literal

from ninja import Schema
from pydantic import Field

from brokers.jobs.models import JobState
from brokers.messages.replay.changes import Action, Part
from brokers.messages.replay.doubt_log import Cause, TargetSearchResult
from brokers.messages.replay.replay_outcome import Outcome
from brokers.messages.replay.spec import FAILURE_PERCENT
from dashboard.accounts.api.broker_names import BrokerId, SentBrokerId
from dashboard.common.confirmations.api import Confirmable
from dashboard.core.api.quantities import Count, accept_text
from dashboard.core.api.schemas import Moment, Number, PageQuery, SentId, StrictSchema, Text, format_timestamp
from dashboard.core.api.timestamps import FORMATS, SentTime
from dashboard.messages.actions.replay_request import LONGEST_TEXT, HeaderChoice
from dashboard.messages.api.message_schemas import ALLOW_POLICY, RevealQuery
from dashboard.messages.queries.replays.ledger import BY_NAME, NAMES, LedgerMessage
from dashboard.messages.queries.replays.visible_replays import Replay

_EXAMPLE = "One message's masked value. Empty without the permission to peek."
Positive = Annotated[int, Field(strict=True, ge=1, le=2**53), accept_text()]
Digest = Annotated[str, Field(pattern="^[0-9a-f]{32}$")]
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


class Filters(StrictSchema):
    """Filters that select the messages to replay. A message must match all of the given filters.

    A filter with an empty value is rejected, because it would match every message.
    """

    # Default factories keep the empty defaults, which these fields would reject, out of the OpenAPI document.
    digests: list[Digest] = Field(
        default_factory=list,
        min_length=1,
        max_length=10_000,
        description="Digests of individual messages, from a peek or a replay's message list.",
    )
    groups: list[Text] = Field(default_factory=list, min_length=1, max_length=1000, description="Failure group keys.")
    headers: dict[Text, Text] = Field(
        default_factory=dict, min_length=1, max_length=50, description="Headers with exactly these values, as text."
    )
    routing_key: Text = Field(
        default_factory=str, min_length=1, max_length=255, description="The message's original routing key."
    )
    reason: Text = Field(
        default_factory=str,
        min_length=1,
        max_length=255,
        description="The last dead-letter reason: rejected, expired, maxlen or delivery_limit.",
    )
    source_queue: Text = Field(
        default_factory=str, min_length=1, max_length=255, description="The queue that first dead-lettered the message."
    )
    died_after: SentTime = Field(
        default_factory=str,
        min_length=1,
        max_length=40,
        description=f"Last dead-lettered at or after this time. {FORMATS}.",
    )
    died_before: SentTime = Field(
        default_factory=str, min_length=1, max_length=40, description=f"Last dead-lettered before this time. {FORMATS}."
    )
    text: Text = Field(
        default_factory=str, min_length=1, max_length=LONGEST_TEXT, description="Text to find in the body or headers."
    )


class NewReplay(Confirmable):
    """A replay to start.

    By default, each message is published to its original exchange with its original routing key, so every queue with a
    matching binding receives it again. Set `to_own_queue` to send each message only to the queue that dead-lettered it.
    """

    broker_id: SentBrokerId
    vhost: Text
    queue: Text
    inbox: bool = Field(
        False, strict=True, description="Replay the queue's archived messages instead of the messages in the queue."
    )
    keep_undo: bool = Field(True, strict=True, description="Keep undo copies, if undo is enabled and has space.")
    undo_of: SentId | None = Field(None, description="Replay the undo copies of this job, which read the same queue.")
    to_own_queue: bool = Field(
        False, strict=True, description="Send each message only to the queue that dead-lettered it."
    )
    to_queue: Text | None = Field(None, description="Send all messages to this queue.")
    to_exchange: Text | None = Field(None, description="Send all messages to this exchange.")
    key: Text | None = Field(None, description="The routing key for `to_exchange`. Null uses each message's own key.")
    keep_routing_key: bool = Field(
        False,
        strict=True,
        description="With `to_own_queue` or `to_queue`, deliver the original routing key instead of the queue's name. "
        "Warren may declare the exchange `warren.replay.<queue>` for this.",
    )
    header_edits: dict[Text, HeaderChoice] = Field(
        default_factory=dict,
        description="Headers to `reset` to 0 or `remove`, by name. `a.b` is the field `b` of the table header `a`. "
        "`keep` overrides an edit that is saved for the queue.",
    )
    to_vhost: Text | None = Field(None, description="The target vhost. Defaults to the source vhost.")
    to_broker_id: SentBrokerId | None = Field(None, description="The target broker. Defaults to the source broker.")
    first: Positive | None = Field(None, description="Replay only this many messages from the head of the queue.")
    rate: Annotated[float | None, accept_text("/s", whole=False)] = Field(
        None, gt=0, le=1_000_000, description="The maximum number of messages per second."
    )
    canary: Count = Field(
        0, strict=True, ge=0, le=2**31, description="Send a test batch of this many messages, then wait for `resume`."
    )
    stop_after: Positive | None = Field(None, description="Stop after this many messages could not be delivered.")
    often: bool = Field(
        False, strict=True, description="Include messages that have already been replayed 3 or more times."
    )
    pause_on_failures: bool = Field(
        False, strict=True, description=f"Pause if {FAILURE_PERCENT}% of the recent messages fail again."
    )
    max_backlog: Positive | None = Field(
        None, description="Wait for the consumers while this many replayed messages are waiting in a target queue."
    )
    filters: Filters | None = Field(None, description="Replay only matching messages. Null replays all messages.")
    scan_id: SentId | None = Field(
        None,
        description="Take exactly the messages that this scan found, optionally narrowed by `groups`, `digests` and "
        "`text` in `filters`. A dry run then reads no messages, and `often` is implied.",
    )
    variants: list[Text] | None = Field(None, min_length=1, description="With `scan_id`, only these variants, by key.")
    q: Text | None = Field(
        None, max_length=1000, pattern=r"\S", description="With `scan_id`, only the results of this search."
    )
    allow_policy: bool = Field(
        False, strict=True, description=f"{ALLOW_POLICY} This applies to the dry run and to checking the outcome."
    )
    dry_run: bool = Field(False, strict=True, description="Preview the replay without sending anything.")
    expected_messages: Positive | None = Field(
        None, description="The maximum number of messages to move. The others stay in the queue."
    )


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


class WayShown(Schema):
    """The number of messages that a replay would publish with one exchange and routing key."""

    exchange: str
    routing_key: str
    queues: list[str] = Field(description="The queues that would receive the messages.")
    count: int


class StayShown(Schema):
    """Messages that a replay would leave in the queue, with the reason."""

    reason: str
    count: int


class DuplicatesShown(Schema):
    """Messages that a replay would deliver to a queue that has already received them."""

    queue: str
    count: int


class MessageChange(Schema):
    """A difference between the stored messages and those that a replay would send."""

    part: Part
    name: str = Field(description="The header or property. Empty for other parts.")
    action: Action
    before: str = Field(description=_EXAMPLE)
    after: str = Field(description=_EXAMPLE)
    count: int


class UnchangedHeader(Schema):
    """A header that a replay would send unchanged."""

    name: str
    value: str = Field(description=_EXAMPLE)
    can_reset: bool = Field(description="True if the header is a number.")
    is_retry_counter: bool = Field(description="True if the header seems to count attempts, and is above zero.")
    count: int


class DryRunAnswer(Schema):
    """The result of a replay's dry run."""

    total: int = Field(description="The number of messages in the queue.")
    held_by_consumers: int = Field(description="Unacked messages. They are not part of `total`, and can't be replayed.")
    examined: int = Field(
        description=(
            "The number of messages read and requeued: at most 5,000, or 50,000 for a classic queue with "
            "filters. If 0, `why` gives the reason."
        )
    )
    chosen: int = Field(description="The number of examined messages that would be replayed.")
    why: str
    needs_policy: bool = Field(description="Whether the messages could be read with `allow_policy`.")
    go: list[WayShown]
    stay: list[StayShown]
    left_off: list[str] = Field(description="Headers that are removed before sending.")
    changes: list[MessageChange] = Field(
        description="The exchange and routing key are compared with those that the consumer first received."
    )
    kept_headers: list[UnchangedHeader]
    replay_exchanges: list[str] = Field(
        description="Exchanges that Warren would use to keep routing keys, and declare if they are missing."
    )
    safety_copies: int = Field(
        description="Messages that may not reach their source queue, so Warren would keep a copy in the archive."
    )
    lost_if_rejected: str = Field(
        description="A warning if `to_queue` would drop messages that are rejected again. Otherwise empty."
    )
    full: list[str] = Field(description="A warning for each queue that would drop messages to make room.")
    undo: str = Field(description="Whether the replay can be undone, or why not.")
    redelivery_warning: str = Field(
        description="A warning if the replay uses up redeliveries of messages that stay in the queue, or sends "
        "messages a second time (`undo_of`). Otherwise empty."
    )
    duplicates: list[DuplicatesShown] = Field(
        description="Queues that would receive duplicates, because another queue dead-lettered the messages."
    )
    warnings: list[str] = Field(description="Unclear values in the request, and how they were read.")
    collected_note: str = Field("", description="Where the other messages are, if Warren collects the queue.")
    confirmation: str = Field(
        description="Send this token as `confirmation` to move no more messages than this dry run counted. It also "
        "accepts the warnings in `full`."
    )


class Counts(Schema):
    """Message counts by outcome."""

    total: int | None = Field(description="The number of messages to replay. Null until the replay starts.")
    sent: int = Field(description="Confirmed by the target and removed from the source.")
    in_doubt: int = Field(description="Sent but not confirmed. A user must decide whether to send them again.")
    unroutable: int = Field(
        description="Unroutable, or rejected by the broker. These messages are still in the source."
    )
    held: int = Field(description="Held back. Each message's `note` gives the reason.")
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
    started_by: str
    created_at: Moment
    started_at: Moment | None
    ended_at: Moment | None


class StartedReplay(ReplayItem):
    """A replay that was just started."""

    warnings: list[str] = Field(description="Unclear values in the request, and how they were read.")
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
    job, spec, target = replay.job, replay.spec, replay.spec.target
    hidden, result = replay.hides_target, replay.result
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
        is_put_back=target.is_put_back,
        to=Goal(
            kind=target.kind,
            broker_id=None if hidden or replay.target is None else replay.target.pk,
            vhost=None if hidden else spec.vhost if target.vhost is None else target.vhost,
            queue=None if hidden or target.kind != "queue" else target.queue,
            exchange=None if hidden or target.kind != "exchange" else target.exchange,
            key=None if hidden else target.routing_key_for_display,
        ),
        first=spec.first,
        rate=spec.rate,
        canary=spec.canary,
        stop_after=spec.stop_after,
        pause_on_failures=spec.pause_on_failures,
        max_backlog=spec.max_backlog,
        counts=Counts(
            total=job.counts.get("total"),
            left=job.counts.get("left"),
            **{name: replay.get_message_count(name) for name in Counts.model_fields if name not in {"total", "left"}},
        ),
        started_by=job.by_whom,
        created_at=format_timestamp(job.created_ms) or "",
        started_at=format_timestamp(job.started_ms),
        ended_at=format_timestamp(job.ended_ms),
    )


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
