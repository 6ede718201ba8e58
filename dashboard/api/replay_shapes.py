"""What the API takes and answers about replays."""

from __future__ import annotations

from typing import Annotated, Literal

from ninja import Schema
from pydantic import Field

from brokers.jobs.models import JobState
from dashboard.acting.replay_request import LONGEST_TEXT
from dashboard.api.confirmation import Confirmable
from dashboard.api.moments import FORMATS
from dashboard.api.shapes import Id, Moment, Number, PageQuery, SentId, StrictSchema, Text, moment
from dashboard.queries.replays.ledger import BY_NAME, NAMES, Letter
from dashboard.queries.replays.visible_replays import Replay

Positive = Annotated[int, Field(strict=True, ge=1, le=2**53)]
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
    """Which letters: those that fit every field that is given. An empty field is refused: it would choose them all."""

    # Made by factories, since the document would name an empty default, which the field itself refuses.
    digests: list[Digest] = Field(
        default_factory=list,
        min_length=1,
        max_length=10_000,
        description="Single letters, as the ledger and looks name them.",
    )
    groups: list[Text] = Field(
        default_factory=list, min_length=1, max_length=1000, description="Failure groups by their keys."
    )
    headers: dict[Text, Text] = Field(
        default_factory=dict, min_length=1, max_length=50, description="Headers with exactly these values, as text."
    )
    routing_key: Text = Field(
        default_factory=str, min_length=1, max_length=255, description="The key that a letter was first published with."
    )
    reason: Text = Field(
        default_factory=str,
        min_length=1,
        max_length=255,
        description="Why it died last: rejected, expired, maxlen, delivery_limit.",
    )
    source_queue: Text = Field(
        default_factory=str, min_length=1, max_length=255, description="The queue in which it died first."
    )
    died_after: str = Field(
        default_factory=str,
        min_length=1,
        max_length=40,
        description=f"It died last at this moment or later. {FORMATS}.",
    )
    died_before: str = Field(
        default_factory=str, min_length=1, max_length=40, description=f"It died last before this moment. {FORMATS}."
    )
    text: Text = Field(
        default_factory=str, min_length=1, max_length=LONGEST_TEXT, description="Text in the body or in the headers."
    )


class NewReplay(Confirmable):
    """A replay to start. Without a target, each letter goes to the exchange and key that it was first published with.

    Every queue that is bound there gets it again: `to_own_queue` sends it only to the queue in which it died.
    """

    broker_id: SentId
    vhost: Text
    queue: Text
    inbox: bool = Field(False, strict=True, description="Letters of the queue that are in Warren's inbox.")
    to_own_queue: bool = Field(
        False, strict=True, description="Send each letter to the queue in which it died, and to no other."
    )
    to_queue: Text | None = Field(None, description="Send all letters to this queue.")
    to_exchange: Text | None = Field(None, description="Send all letters to this exchange.")
    key: Text | None = Field(None, description="The routing key for `to_exchange`; null: each letter's own.")
    to_vhost: Text | None = Field(None, description="The target's vhost; null: the same.")
    to_broker_id: SentId | None = Field(None, description="The target's broker; null: the same.")
    first: Positive | None = Field(None, description="Only so many letters from the head of the queue.")
    rate: float | None = Field(None, gt=0, le=1_000_000, description="Letters a second at most.")
    canary: int = Field(0, strict=True, ge=0, le=2**31, description="Send so many, then wait for `resume`.")
    stop_after: Positive | None = Field(None, description="End after so many letters that could not be delivered.")
    often: bool = Field(False, strict=True, description="Also letters that were replayed 3 times or more.")
    filters: Filters | None = Field(None, description="Only some of the letters; null: all.")
    dry_run: bool = Field(False, strict=True, description="Send nothing, and answer what would go where.")
    expected_messages: Positive | None = Field(
        None, description="The most messages that the replay may move. The others stay in the queue."
    )


class Decision(Confirmable):
    """What is to become of letters in doubt."""

    again: bool = Field(
        strict=True, description="True: send them once more. False: they arrived, so delete them from their queue."
    )
    lines: list[Annotated[str, Field(pattern=r"^[0-9]{1,9}-[0-9]{1,9}$")]] | None = Field(
        None, min_length=1, max_length=10_000, description="Lines of the ledger; null: all that are in doubt."
    )


class WayShown(Schema):
    """Letters that would go the same way."""

    exchange: str
    routing_key: str
    queues: list[str] = Field(description="Those that they would reach.")
    count: int


class StayShown(Schema):
    """Letters that would stay in the queue."""

    reason: str
    count: int


class DuplicatesShown(Schema):
    """Letters that a queue would get a second time."""

    queue: str
    count: int


class DryRunAnswer(Schema):
    """What a replay would do."""

    total: int = Field(description="Letters in the queue.")
    held_by_consumers: int = Field(description="Unacked messages. They are not part of `total`, and can't be replayed.")
    examined: int = Field(
        description="Letters that were read and returned: 5,000 at most, 50,000 of a classic queue where some are "
        "chosen. 0: `why` says why."
    )
    chosen: int = Field(description="Those of them that it would take.")
    why: str
    go: list[WayShown]
    stay: list[StayShown]
    left_off: list[str] = Field(description="Headers that are not sent again.")
    lost_if_rejected: str = Field(
        description="Why `to_queue` would lose letters that are rejected there again, and what to do; else empty."
    )
    full: list[str] = Field(description="A sentence for each queue that would drop messages to take the letters.")
    duplicates: list[DuplicatesShown] = Field(
        description="Queues that would get letters a second time, since these died in another queue."
    )
    confirmation: str = Field(
        description="Send this token as `confirmation` to move no more messages than this dry run counted. It also "
        "accepts the warnings in `full`."
    )


class Counts(Schema):
    """What became of the letters."""

    total: int | None = Field(description="Letters that it is to take; null before it has begun.")
    sent: int = Field(description="Confirmed by the target and removed from the source.")
    in_doubt: int = Field(description="Sent, and not confirmed: a person decides.")
    unroutable: int = Field(description="No queue took them, or the broker refused them: still in the source.")
    held: int = Field(description="Not sent; the ledger says why.")
    left: int | None = Field(description="Letters in the source after the last pass; null before the first one ended.")
    came_back: int = Field(description="Sent, and dead again since.")
    deleted: int = Field(description="Deleted, where that was asked for.")
    to_inbox: int = Field(description="Not sent, and stored in the inbox: their queue would have destroyed them.")
    sent_before: int = Field(
        description="Had left the queue by an earlier replay or for the inbox; the broker had given them back."
    )
    missing: int = Field(description="In the queue at the start, and gone when the replay came to them.")
    in_doubt_gone: int = Field(description="At least so many of those in doubt had left the queue by the end.")


class Goal(Schema):
    """Where letters go. Of a place that you may not see all but `kind` is null."""

    kind: Literal["origin", "own_queue", "queue", "exchange", "inbox", "nowhere"] = Field(
        description="`own_queue`: the queue in which each died. `inbox`: Warren's. `nowhere`: they are deleted."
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
        description="`waiting`: for a yes after the canary (`resume`).",
        json_schema_extra={"enum": list(JobState.values)},
    )
    sentence: str = Field(description="What became of it, or what it waits for.")
    broker_id: int | None = Field(description="Null: the broker was removed from Warren.")
    vhost: str
    queue: str
    inbox: bool = Field(description="The letters were in Warren's inbox.")
    to: Goal
    first: int | None
    rate: Number | None
    canary: int
    stop_after: int | None
    counts: Counts
    started_by: str
    created_at: Moment
    started_at: Moment | None
    ended_at: Moment | None


class LedgerLetter(Schema):
    """A letter that a replay took, and what became of it."""

    line: str = Field(description="Names this line of the ledger.")
    outcome: str = Field(json_schema_extra={"enum": list(BY_NAME)})
    exchange: str = Field(
        description="Where it was sent to; empty: the default exchange, or a place that you may not see."
    )
    routing_key: str
    message_id: str | None
    digest: str = Field(description="The same whenever this letter is read.")
    size: int = Field(description="Bytes of the body.")
    replays: int = Field(description="How often it had been replayed before.")
    note: str = Field(description="Why it was not sent.")
    at: Moment = Field(description="When it was written down, before it was sent.")
    settled_at: Moment | None = Field(description="When its outcome was.")


class ReplaysQuery(PageQuery):
    """Which replays."""

    state: StateName | None = None
    broker_id: Id | None = Field(None, description="Those with letters of this broker.")


class LedgerQuery(PageQuery):
    """Which letters."""

    outcome: OutcomeName | None = None
    format: Literal["json", "csv"] = Field("json", description="`csv`: all of them as a table, without pages.")


def item(replay: Replay) -> ReplayItem:
    """Return a replay as the API shows it."""
    job, spec, target = replay.job, replay.spec, replay.spec.target
    hidden = replay.hides_target
    return ReplayItem(
        id=job.pk,
        state=job.state,
        sentence=replay.sentence or replay.waits_for,
        broker_id=job.broker_id,
        vhost=spec.vhost,
        queue=spec.queue,
        inbox=spec.inbox,
        to=Goal(
            kind=target.kind,
            broker_id=None if hidden or replay.target is None else replay.target.pk,
            vhost=None if hidden else spec.vhost if target.vhost is None else target.vhost,
            queue=None if hidden or target.kind != "queue" else target.queue,
            exchange=None if hidden or target.kind != "exchange" else target.exchange,
            key=None if hidden else target.key,
        ),
        first=spec.first,
        rate=spec.rate,
        canary=spec.canary,
        stop_after=spec.stop_after,
        counts=Counts(
            total=job.counts.get("total"),
            left=job.counts.get("left"),
            **{name: replay.count(name) for name in Counts.model_fields if name not in {"total", "left"}},
        ),
        started_by=job.by_whom,
        created_at=moment(job.created_ms) or "",
        started_at=moment(job.started_ms),
        ended_at=moment(job.ended_ms),
    )


def letter(entry: Letter) -> LedgerLetter:
    """Return a line of the ledger as the API shows it."""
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
        at=moment(entry.written_ms) or "",
        settled_at=moment(entry.settled_ms),
    )
