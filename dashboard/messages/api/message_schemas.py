"""Request and response schemas for messages."""

from dataclasses import replace
from typing import Any, Literal

import msgspec
from ninja import Schema
from pydantic import Field

from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.reading import Content, ContentReader
from brokers.messages.files.export import to_peeked_message
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.reading.lock_cleanup import LeftoverGuard
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import PeekPlan, QueueProperties, needs_policy_consent
from brokers.rabbitmq.amqp.raw_message import message_to_json
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.core.api.quantities import Count
from dashboard.core.api.schemas import Moment, PageQuery, SentId, StrictSchema, Text, format_timestamp
from dashboard.messages.actions.reveal import MAX_REASON
from dashboard.messages.api.new_replay_schemas import Paced

MAX_PEEK_COUNT = 1000
MAX_ARCHIVE_COUNT = 10_000
MOST_PUBLISHED = 1000
# Archive listings omit bodies larger than this many bytes.
MOST_IN_A_LIST = 256 << 10
ALLOW_POLICY = (
    "Allow a temporary policy that raises a quorum queue's delivery limit while its messages are read. On an untested "
    "RabbitMQ version, such a peek moves the messages over the limit to the archive."
)
ALLOW_READ_POLICY = f"{ALLOW_POLICY} By default, the policy is allowed only on a tested version."
ALLOW_POLICY_HINT = "To allow the policy, set allow_policy to true."
TextOrBytes = str | dict[str, str]
_TEXT = 'Text that is not valid UTF-8 is returned as `{"base64": "…"}`.'


class Envelope(Schema):
    """A message without its body."""

    exchange: TextOrBytes = Field(description=_TEXT)
    routing_key: TextOrBytes
    properties: dict[str, Any] = Field(
        description="The AMQP properties that are set, such as content_type and delivery_mode."
    )
    headers: dict[str, Any] | list[dict[str, Any]] = Field(
        description=(
            "Headers by name, each with `type` and `value`. If a name is repeated or is not valid UTF-8, this "
            "is a list whose items also have `name`."
        )
    )
    body_encoding: Literal["utf-8", "base64"]


class Message(Envelope):
    """A message, in the format shared by the `warren messages` output and the publish endpoints."""

    body: str


class DecodedBody(Schema):
    """A binary or compressed message body, decoded to JSON."""

    format: str = Field(description="The format and message type, such as `Protobuf (shop.Order)`.")
    value: Any


class ContentDetails(Schema):
    """The results of decoding and masking a message."""

    masked: int = Field(description="The number of masked values. Unless it is 0, the message can't be published.")
    decoded: DecodedBody | None = Field(description="Null unless the body was decoded from a binary format.")
    remark: str = Field(description="Why the body could not be decoded or is hidden. Usually empty.")


class RevealQuery(Schema):
    """A request for unmasked messages."""

    reveal: Text = Field(
        "",
        max_length=MAX_REASON,
        description="The reason to return masked values, for the audit log. Requires the permission to reveal.",
    )


class SeenMessage(Message, ContentDetails):
    """A peeked message, with its position in the queue."""

    position: int = Field(description="The position in the queue, starting at 1.")
    offset: int | None = Field(description="The offset, for streams.")
    digest: str = Field(description="Identifies the message in replay filters.")
    redelivered: bool
    delivery_count: int | None = Field(description="The delivery count, for quorum queues.")
    inbox_id: int | None = Field(
        description="The message's archive ID, if it was archived because it could not be requeued."
    )


class LookPlan(Schema):
    """A description of how a peek would read the queue, and what side effects the peek would have."""

    method: Literal["return", "offset", "take", "refuse"] = Field(
        description="`take`: the messages can only be archived, because requeuing could destroy them."
    )
    needs_policy: bool = Field(
        description="Whether `allow_policy=true` would change the method from `take` to `return`."
    )
    title: str = Field(description="A one-sentence summary.")
    detail: str
    letters: int = Field(description="The number of messages that would be read.")
    redelivered: bool = Field(description="Whether the messages are marked as redelivered.")
    delivery_count: int = Field(description="How much each message's delivery count increases.")
    returns_left: int | None = Field(description="How many more times the messages can be requeued. Null if unlimited.")
    left_on_broker: str = Field(
        description=("Describes a temporary policy or queue that Warren could not remove yet. Empty if there is none.")
    )


class Looked(Schema):
    """The messages read by a peek.

    The messages are still in the queue, except for any that have an `inbox_id`: those were moved to Warren's archive.
    """

    messages: list[SeenMessage]
    plan: LookPlan
    archived: int = Field(description="How many messages were moved to the archive, including any that aren't listed.")
    fewer: str = Field(description="Why fewer messages were returned than requested. Empty if all were returned.")
    collected_note: str = Field(description="Where the other messages are, if Warren collects the queue.")


class LookQuery(Schema):
    """Peek parameters."""

    count: Count = Field(10, ge=1, le=MAX_PEEK_COUNT, description=f"At most {MAX_PEEK_COUNT:,}.")
    offset: Text = Field("", max_length=40, description="For streams: first, last, an offset or a time (RFC 3339).")
    allow_policy: bool | None = Field(None, description=ALLOW_READ_POLICY)


class PeekQuery(LookQuery, RevealQuery):
    """Peek parameters, with an optional reason to reveal masked values."""


class Take(StrictSchema):
    """The number of messages to archive."""

    count: Count = Field(strict=True, ge=1, le=MAX_ARCHIVE_COUNT)


class QueueProtocol(StrictSchema):
    """A user's answers about a queue's messages."""

    protocol: Literal["0-9-1", "1.0"] | None = Field(
        None, description="The consumers' AMQP version, or null to detect it."
    )
    accept_differences: bool = Field(
        default=False,
        description="Also move MQTT 5 messages, and send AMQP 1.0 messages to RabbitMQ 3. Both lose fields.",
    )


class Taken(Schema):
    """The archived messages."""

    ids: list[int] = Field(description="The archive IDs, in queue order.")
    again: int = Field(
        description="Messages that seem to have been handled before a crash. They are now safety copies."
    )
    doubtful: int = Field(description="The `ids` that may be duplicates because of a crash.")
    fewer: str
    warning: str = Field(description="Why messages stayed in the queue, if archiving could have changed them.")


class Publish(Confirmable):
    """Messages to publish. If a full queue would drop messages to make room, the call needs a confirmation."""

    messages: list[dict[str, Any]] = Field(
        min_length=1,
        max_length=MOST_PUBLISHED,
        description=(
            "Messages in the format that a peek returns. Omitted fields are empty. A header can be a plain JSON value."
        ),
    )
    key: Text | None = Field(
        None, max_length=255, description="The routing key for all messages. Null uses each message's own key."
    )


class MessageFate(Schema):
    """The outcome of publishing a message."""

    fate: Literal["routed", "unroutable", "refused", "unconfirmed"]
    reason: str


class Published(Schema):
    """The outcome for each message, in request order."""

    routed: int = Field(description="Confirmed and routed to at least one queue.")
    unroutable: int = Field(description="Not routed to any queue.")
    refused: int
    unconfirmed: int = Field(
        description="The connection closed before the broker confirmed these messages. They may have been delivered."
    )
    messages: list[MessageFate]
    preview: PreviewOut | None = Field(None, description="Only for a dry run: what full queues would drop.")


class Deleted(Schema):
    """The number of deleted messages."""

    deleted: int


class Discarded(Deleted):
    """The result of deleting archived messages."""

    replay_id: int | None = Field(description="The job that has the undo copies. Null if none were kept.")


class InboxQuery(PageQuery):
    """Filters for archived messages."""

    vhost: Text = Field(description="The source vhost.")
    queue: Text = Field(description="The source queue.")
    text: Text = Field("", max_length=1000, description="Text to find in the body or headers.")
    group: Text = Field("", max_length=64, description="A failure group's key.")
    safety_copies: bool = Field(False, description="List the queue's safety copies instead.")


class InboxMessage(Envelope, ContentDetails):
    """An archived message."""

    body: str | None = Field(description=f"Null in lists if the body is larger than {MOST_IN_A_LIST >> 10} KiB.")
    size: int = Field(description="The body size in bytes.")
    id: int
    taken_at: Moment
    taken_by: str
    group: str = Field(description="The failure group's key.")
    note: str = Field(description="Why the message was archived or could not be sent.")
    safety_copy: bool
    replay_id: int | None = Field(description="The replay that kept this copy, or last tried to send the message.")


class Chosen(StrictSchema):
    """A selection of archived messages."""

    vhost: Text
    queue: Text
    ids: list[SentId] | None = Field(
        description="Null selects all messages archived from this queue.", max_length=10_000
    )


class ChosenToPutBack(Chosen, Paced):
    """Archived messages to put back."""


class Discard(Chosen, Confirmable):
    """Archived messages to delete."""

    keep_undo: bool = Field(True, strict=True, description="Keep undo copies, if undo is enabled.")
    safety_copies: bool = Field(
        False, strict=True, description="Delete safety copies instead. Requires `expected_messages` or `confirmation`."
    )


class MovedCopies(Schema):
    """The number of safety copies that became ordinary archived messages."""

    moved: int


class PurgeQuery(Confirmable):
    """Parameters of a purge."""

    confirm: str = Field("", description="The queue's name. A dry run doesn't need it.")


class Previewed(Schema):
    """The response to a dry run. Nothing was changed."""

    preview: PreviewOut


class PutBack(Schema):
    """The number of archived messages that were requeued.

    A message that could not be requeued stays in the archive, with a note that explains why.
    """

    put_back: int


def serialize_content(content: Content) -> dict[str, Any]:
    body = content.body
    is_decoded = body.form is BodyForm.DECODED or (body.is_structured and bool(body.compression))
    decoded = {"format": body.format or "JSON", "value": msgspec.Raw(body.data)} if is_decoded else None
    return {
        **message_to_json(content.export()),
        "masked": content.masked_value_count,
        "decoded": decoded,
        "remark": body.remark,
    }


def serialize_peeked_message(message: PeekedMessage, reader: ContentReader) -> dict[str, Any]:
    return {
        **serialize_content(reader.read(message.raw)),
        "position": message.position,
        "offset": message.offset,
        "digest": message.digest,
        "redelivered": message.redelivered,
        "delivery_count": message.delivery_count,
        "inbox_id": message.archive_id,
    }


def serialize_archived_message(
    row: ArchivedMessage, reader: ContentReader, *, full_body: bool = False
) -> dict[str, Any]:
    """Serialize an archived message, omitting a large body unless `full_body` is set."""
    with_body = full_body or row.size <= MOST_IN_A_LIST
    raw = to_peeked_message(0, row).raw
    group_key = reader.read(raw).group_key
    # Masking needs the body even if it is left out, because headers can repeat its values.
    if not with_body and not reader.has_masking_rules:
        raw = replace(raw, body=b"")
    return {
        **serialize_content(reader.read(raw)),
        **({} if with_body else {"body": None, "decoded": None}),
        "size": row.size,
        "id": row.pk,
        "taken_at": format_timestamp(row.archived_ms),
        "taken_by": row.archived_by,
        "group": group_key,
        "note": row.note,
        "safety_copy": row.place == Place.COPY,
        "replay_id": row.job_id,
    }


def serialize_peek_plan(
    plan: PeekPlan, facts: QueueProperties, queue: str, left: LeftoverGuard | None
) -> dict[str, Any]:
    wording = describe_peek(plan, facts, queue)
    needs_policy = needs_policy_consent(facts)
    return {
        "method": plan.method.value,
        "title": wording.title,
        "detail": f"{wording.detail} {ALLOW_POLICY_HINT}" if needs_policy else wording.detail,
        "needs_policy": needs_policy,
        "letters": plan.messages,
        "redelivered": plan.changes.redelivered,
        "delivery_count": plan.changes.delivery_count,
        "returns_left": plan.returns_left,
        "left_on_broker": left.detail if left else "",
    }
