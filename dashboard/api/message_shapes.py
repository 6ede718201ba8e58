"""What the API takes and answers about messages."""

from __future__ import annotations

from typing import Any, Literal

from ninja import Schema
from pydantic import Field

from brokers.messages.export import from_inbox
from brokers.messages.look import FoundLetter
from brokers.messages.look_plan import QueueFacts, WayToLook
from brokers.messages.look_words import words
from brokers.messages.models import InboxLetter
from brokers.messages.queue_lock import LeftGuard
from brokers.rabbitmq.amqp.letter import to_json
from dashboard.api.confirmation import Confirmable, PreviewOut
from dashboard.api.shapes import Moment, PageQuery, SentId, StrictSchema, Text, moment

MOST_LOOKED_AT = 1000
MOST_TAKEN = 10_000
MOST_PUBLISHED = 1000
# Longer bodies are not in lists of the inbox; bytes.
MOST_IN_A_LIST = 256 << 10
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
    """A message, in the format that `warren messages` writes and `publish` accepts."""

    body: str


class SeenMessage(Message):
    """A message in its queue."""

    position: int = Field(description="The position in the queue, starting at 1.")
    offset: int | None = Field(description="The offset, for streams.")
    digest: str = Field(description="Identifies the message in replay filters.")
    redelivered: bool
    delivery_count: int | None = Field(description="The delivery count, for quorum queues.")
    inbox_id: int | None = Field(
        description="The message's archive ID, if it was archived because it could not be requeued."
    )


class LookPlan(Schema):
    """How a peek would read the queue, and its side effects."""

    method: Literal["return", "offset", "take", "refuse"] = Field(
        description="`take`: the messages can only be archived, because requeuing could destroy them."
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
    """The first messages in a queue. They stay in the queue unless `inbox_id` is set."""

    messages: list[SeenMessage]
    plan: LookPlan
    fewer: str = Field(description="Why fewer messages were returned than requested. Empty if all were returned.")


class LookQuery(Schema):
    """Peek parameters."""

    count: int = Field(10, ge=1, le=MOST_LOOKED_AT, description=f"At most {MOST_LOOKED_AT:,}.")
    offset: Text = Field("", max_length=40, description="For streams: first, last, an offset or a time (RFC 3339).")


class Take(StrictSchema):
    """The number of messages to archive."""

    count: int = Field(strict=True, ge=1, le=MOST_TAKEN)


class Taken(Schema):
    """The archived messages."""

    ids: list[int] = Field(description="The archive IDs, in queue order.")
    again: int = Field(
        description="Messages that were archived before a crash and have now been removed from the queue."
    )
    doubtful: int = Field(description="The `ids` that may be duplicates because of a crash.")
    fewer: str


class Publish(StrictSchema):
    """Messages to publish."""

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


class Deleted(Schema):
    """The number of deleted messages."""

    deleted: int


class InboxQuery(PageQuery):
    """Filters for archived messages."""

    vhost: Text = Field(description="The source vhost.")
    queue: Text = Field(description="The source queue.")
    text: Text = Field("", max_length=1000, description="Text to find in the body or headers.")
    group: Text = Field("", max_length=64, description="A failure group's key.")


class InboxMessage(Envelope):
    """An archived message."""

    body: str | None = Field(description=f"Null in lists if the body is larger than {MOST_IN_A_LIST >> 10} KiB.")
    size: int = Field(description="The body size in bytes.")
    id: int
    taken_at: Moment
    taken_by: str
    group: str = Field(description="The failure group's key.")
    note: str = Field(description="Why the message was archived or could not be sent.")


class Chosen(StrictSchema):
    """A selection of archived messages."""

    vhost: Text
    queue: Text
    ids: list[SentId] | None = Field(
        description="Null selects all messages archived from this queue.", max_length=10_000
    )


class Discard(Chosen, Confirmable):
    """Archived messages to delete."""


class PurgeQuery(Confirmable):
    """Parameters of a purge."""

    confirm: str = Field("", description="The queue's name. A dry run doesn't need it.")


class Previewed(Schema):
    """The response to a dry run. Nothing was changed."""

    preview: PreviewOut


class PutBack(Schema):
    """The number of requeued messages. The others stay in the archive with a note that explains why."""

    put_back: int


def queue_message(message: FoundLetter) -> dict[str, Any]:
    """Return a message of a look."""
    return {
        **to_json(message.letter),
        "position": message.position,
        "offset": message.offset,
        "digest": message.digest,
        "redelivered": message.redelivered,
        "delivery_count": message.delivery_count,
        "inbox_id": message.inbox_id,
    }


def inbox_message(row: InboxLetter, *, full_body: bool = False) -> dict[str, Any]:
    """Return a letter of the inbox. `full_body`: its body too, however long it is."""
    with_body = full_body or row.size <= MOST_IN_A_LIST
    if not with_body:
        row.body = b""
    return {
        **to_json(from_inbox(0, row).letter),
        **({} if with_body else {"body": None}),
        "size": row.size,
        "id": row.pk,
        "taken_at": moment(row.taken_ms),
        "taken_by": row.taken_by,
        "group": row.group_key,
        "note": row.note,
    }


def look_plan(plan: WayToLook, facts: QueueFacts, queue: str, left: LeftGuard | None) -> dict[str, Any]:
    """Return a look plan."""
    wording = words(plan, facts, queue)
    return {
        "method": plan.method.value,
        "title": wording.title,
        "detail": wording.detail,
        "letters": plan.letters,
        "redelivered": plan.changes.redelivered,
        "delivery_count": plan.changes.delivery_count,
        "returns_left": plan.returns_left,
        "left_on_broker": left.sentence if left else "",
    }
