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
_TEXT = 'Text that is not UTF-8 is `{"base64": "…"}`.'


class Envelope(Schema):
    """A message without its body."""

    exchange: TextOrBytes = Field(description=_TEXT)
    routing_key: TextOrBytes
    properties: dict[str, Any] = Field(description="AMQP's properties that are set: content_type, delivery_mode, …")
    headers: dict[str, Any] | list[dict[str, Any]] = Field(
        description="By name, each with `type` and `value`; a list with `name` where a name is there twice or no UTF-8."
    )
    body_encoding: Literal["utf-8", "base64"]


class Message(Envelope):
    """A message, as `manage.py messages` writes it and `publish` takes it."""

    body: str


class SeenMessage(Message):
    """A message in its queue."""

    position: int = Field(description="Counts from 1 at the head of the queue.")
    offset: int | None = Field(description="In a stream.")
    digest: str = Field(description="Names this message in a replay's filters.")
    redelivered: bool
    delivery_count: int | None = Field(description="How often it was returned, as a quorum queue counts it.")
    inbox_id: int | None = Field(description="It could not go back, and is in the inbox under this number.")


class LookPlan(Schema):
    """How the queue can be read, and what that changes."""

    method: Literal["return", "offset", "take", "refuse"] = Field(
        description="`take`: letters can only be taken into the inbox, since returning them could destroy them."
    )
    title: str = Field(description="What will happen, in one sentence.")
    detail: str
    letters: int = Field(description="How many would be read.")
    redelivered: bool = Field(description="The letters are marked as redelivered.")
    delivery_count: int = Field(description="By how much their delivery count rises.")
    returns_left: int | None = Field(description="How often they can still go back; null: any number of times.")
    left_on_broker: str = Field(
        description="A policy or queue of Warren's own that could not be removed yet, in a sentence; empty: none."
    )


class Looked(Schema):
    """The first messages of a queue, which are in it as before unless `inbox_id` says otherwise."""

    messages: list[SeenMessage]
    plan: LookPlan
    fewer: str = Field(description="Why there are fewer than were asked for; empty where there are not.")


class LookQuery(Schema):
    """How many messages, and where to begin."""

    count: int = Field(10, ge=1, le=MOST_LOOKED_AT, description=f"At most {MOST_LOOKED_AT:,}.")
    offset: Text = Field("", max_length=40, description="Of a stream: first, last, a number, or a time (RFC 3339).")


class Take(StrictSchema):
    """How many letters to take."""

    count: int = Field(strict=True, ge=1, le=MOST_TAKEN)


class Taken(Schema):
    """What went into the inbox."""

    ids: list[int] = Field(description="The letters' numbers there, in the order of the queue.")
    again: int = Field(description="Letters that had been stored before a crash and are now gone from the queue too.")
    doubtful: int = Field(description="Those of `ids` that may be doubles, after a crash.")
    fewer: str


class Publish(StrictSchema):
    """Messages to publish."""

    messages: list[dict[str, Any]] = Field(
        min_length=1,
        max_length=MOST_PUBLISHED,
        description="Each as looks show them. Whatever is missing is empty, and a header can be a plain JSON value.",
    )
    key: Text | None = Field(None, max_length=255, description="The routing key of all; null: each message's own.")


class MessageFate(Schema):
    """What became of a message."""

    fate: Literal["routed", "unroutable", "refused", "unconfirmed"]
    reason: str


class Published(Schema):
    """What became of the messages, in their order."""

    routed: int = Field(description="Confirmed, and in at least one queue.")
    unroutable: int = Field(description="No queue takes them.")
    refused: int
    unconfirmed: int = Field(description="The broker said nothing before the connection ended: they may have arrived.")
    messages: list[MessageFate]


class Deleted(Schema):
    """How many letters were deleted."""

    deleted: int


class InboxQuery(PageQuery):
    """Which letters of the inbox."""

    vhost: Text = Field(description="The vhost that they were taken from.")
    queue: Text = Field(description="The queue that they were taken from.")
    text: Text = Field("", max_length=1000, description="Text in the body or in the headers.")
    group: Text = Field("", max_length=64, description="A failure group by its key.")


class InboxMessage(Envelope):
    """A letter in the inbox."""

    body: str | None = Field(description=f"Null in lists where it has more than {MOST_IN_A_LIST >> 10} KiB.")
    size: int = Field(description="Of the body, in bytes.")
    id: int
    taken_at: Moment
    taken_by: str
    group: str = Field(description="The key of its failure group.")
    note: str = Field(description="Why it is here or could not leave.")


class Chosen(StrictSchema):
    """Letters of the inbox."""

    vhost: Text
    queue: Text
    ids: list[SentId] | None = Field(description="Null: all that were taken from this queue.", max_length=10_000)


class Discard(Chosen, Confirmable):
    """Archived messages to delete."""


class PurgeQuery(Confirmable):
    """Parameters of a purge."""

    confirm: str = Field("", description="The queue's name. A dry run doesn't need it.")


class Previewed(Schema):
    """The response to a dry run. Nothing was changed."""

    preview: PreviewOut


class PutBack(Schema):
    """How many letters are in their queue again. Others are still in the inbox, with a note that says why."""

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
