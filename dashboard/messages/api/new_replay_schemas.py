"""Schemas for the request that starts a replay, and for the result of its dry run."""

from typing import Annotated

from ninja import Schema
from pydantic import Field

from brokers.messages.ledger.spec import FAILURE_PERCENT
from brokers.messages.sending.preparing.changes import Action, Part
from dashboard.accounts.api.broker_names import SentBrokerId
from dashboard.common.confirmations.api import Confirmable
from dashboard.core.api.quantities import Count, accept_text
from dashboard.core.api.schemas import SentId, StrictSchema, Text
from dashboard.core.api.timestamps import FORMATS, SentTime
from dashboard.messages.actions.replay_request import DEFAULTS, LONGEST_TEXT, MAX_RATE, HeaderChoice

_EXAMPLE = "One message's masked value. Empty without the permission to peek."
Positive = Annotated[int, Field(strict=True, ge=1, le=2**53), accept_text()]
Digest = Annotated[str, Field(pattern="^[0-9a-f]{32}$")]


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


class Paced(StrictSchema):
    """How a job keeps pace with its target."""

    max_backlog: Positive | None = Field(
        DEFAULTS.max_backlog,
        description="Wait for the consumers while this many replayed messages are waiting in a target queue, and send "
        "only what its TTL and length limits let it hold. Null disables both.",
    )


class NewReplay(Confirmable, Paced):
    """A replay to start.

    By default, each message returns only to the queue in which it failed, with its original routing key.
    """

    broker_id: SentBrokerId
    vhost: Text
    queue: Text
    inbox: bool | None = Field(
        None,
        strict=True,
        description="Replay the queue's archived messages instead of the messages in the queue. Without `scan_id`, "
        "that is the default if Warren has collected the queue's messages.",
    )
    keep_undo: bool = Field(True, strict=True, description="Keep undo copies, if undo is enabled.")
    undo_of: SentId | None = Field(None, description="Replay the undo copies of this job, which read the same queue.")
    to_own_queue: bool = Field(
        False, strict=True, description="Send each message only to the queue in which it failed, as without a target."
    )
    to_original_exchange: bool = Field(
        False,
        strict=True,
        description="Publish each message to its original exchange, so that every matching queue receives it again.",
    )
    to_queue: Text | None = Field(None, description="Send all messages to this queue.")
    to_exchange: Text | None = Field(None, description="Send all messages to this exchange.")
    key: Text | None = Field(None, description="The routing key for `to_exchange`. Null uses each message's own key.")
    keep_routing_key: bool = Field(
        DEFAULTS.target.keep_routing_key,
        strict=True,
        description="If the target is a queue, deliver the original routing key. Warren may declare the exchange "
        "`warren.replay.<queue>` for this.",
    )
    doesnt_retry: list[Text] = Field(
        default_factory=list,
        max_length=100,
        description="Queues whose consumers don't retry through the exchange that they received, or may write to "
        "Warren's. Starting the replay saves this answer.",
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
        None, gt=0, le=MAX_RATE, description="The maximum number of messages per second."
    )
    canary: Count = Field(
        0, strict=True, ge=0, le=2**31, description="Send a test batch of this many messages, then wait for `resume`."
    )
    stop_after: Positive | None = Field(None, description="Stop after this many messages could not be delivered.")
    often: bool = Field(
        False, strict=True, description="Include messages that have already been replayed 3 or more times."
    )
    pause_on_failures: bool = Field(
        DEFAULTS.pause_on_failures,
        strict=True,
        description=f"Pause if {FAILURE_PERCENT}% of the recent messages fail again.",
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
        DEFAULTS.allow_policy,
        strict=True,
        description="Allow a temporary policy that raises a quorum queue's delivery limit, for the dry run and for "
        "checking the outcome. These never use it on an untested RabbitMQ.",
    )
    dry_run: bool = Field(False, strict=True, description="Preview the replay without sending anything.")
    expected_messages: Positive | None = Field(
        None, description="The maximum number of messages to move. The others stay in the queue."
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
    full: list[str] = Field(description="A warning for each queue that can't hold the messages.")
    undo: str = Field(description="Whether the replay can be undone, or why not.")
    redelivery_warning: str = Field(
        description="A warning if the replay uses up redeliveries of messages that stay in the queue, or sends "
        "messages a second time (`undo_of`). Otherwise empty."
    )
    duplicates: list[DuplicatesShown] = Field(
        description="Queues that would receive duplicates, because another queue dead-lettered the messages."
    )
    warnings: list[str] = Field(
        description="Risks for the application, and how unclear values in the request were read."
    )
    collected_note: str = Field("", description="Where the queue's other messages are, if any were left out.")
    confirmation: str = Field(
        description="Send this token as `confirmation` to move no more messages than this dry run counted. If "
        "`max_backlog` is null, it also accepts the warnings in `full`."
    )
