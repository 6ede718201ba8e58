"""Request and response schemas for queue scans, which group failed messages by cause."""

from typing import Any, Literal

from ninja import Schema
from pydantic import Field

from brokers.messages.index.selection import Selection
from brokers.messages.index.store import MAX_MESSAGES
from brokers.messages.models import MAX_NOTE, GroupState, Scan
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.core.api.quantities import Count
from dashboard.core.api.schemas import Moment, PageQuery, StrictSchema, Text, format_timestamp
from dashboard.messages.api.message_schemas import ALLOW_READ_POLICY, ContentDetails, Message, RevealQuery
from dashboard.messages.queries.group_history import HistoryEntry
from dashboard.messages.queries.group_list import DeadLetterGroupRow, Sort
from dashboard.messages.queries.selected import MAX_SEARCH


class StartScan(StrictSchema):
    """Options for a scan."""

    count: Count = Field(MAX_MESSAGES, strict=True, ge=1, le=MAX_MESSAGES, description="The most messages to read.")
    allow_policy: bool | None = Field(
        None, strict=True, description=f"{ALLOW_READ_POLICY} A scan that needs it is otherwise refused."
    )


class StoredScan(Schema):
    """A stored copy of a queue's first messages."""

    id: int
    scanned_at: Moment
    expires_at: Moment = Field(description="In the year 9999 for an archive, whose scan doesn't expire.")
    scanned_by: str
    messages: int = Field(description="How many messages the scan stored.")
    remaining: int = Field(description="How many of these messages Warren has not replayed, archived or deleted since.")
    queue_depth: int | None = Field(description="The queue's ready messages when the scan started. Null if unknown.")
    complete: bool = Field(description="Whether the scan covers the whole queue.")
    limit_reason: str = Field(description="Why the scan is incomplete. Empty if it is complete.")
    archived: int = Field(description="Messages that were archived because they had reached the delivery limit.")


class QueueScan(Schema):
    """The status of a queue scan, which stores a copy of the queue's first messages for analysis."""

    state: Literal["none", "running", "ready", "failed"] = Field(description="Poll until this is no longer `running`.")
    detail: str = Field(description="The progress of a running job, or the error of a failed job.")
    scan: StoredScan | None = Field(description="During or after a failed rescan, this is the previous scan.")


class ArchiveQuery(Schema):
    """Chooses between a queue and its archive."""

    archived: bool = Field(default=False, description="Use the archived messages instead of the queued ones.")


class GroupsQuery(PageQuery, ArchiveQuery):
    """Filters for groups of failed messages."""

    broker: BrokerId | None = Field(None, description="A broker's ID or name.")
    vhost: Text = Field("", description="Exact vhost name.")
    queue: Text = Field("", description="Exact name of the dead-letter queue.")
    text: Text = Field("", max_length=MAX_SEARCH, description="Part of the exception, queue or owner. Ignores case.")
    sort: Sort = Field("count", description="Descending. Resolved and silenced groups come last.")


class FailureGroupItem(Schema):
    """A group of messages in one queue that failed for the same reason. Sensitive values are masked."""

    key: str = Field(description="Stays the same across scans. Selects the group in a replay.")
    broker_id: int
    vhost: str
    queue: str
    archived: bool
    scan_id: int
    scanned_at: Moment
    title: str
    exception: str = Field(description="The exception's full type name. Empty if the messages have none.")
    message: str = Field(description="The exception message of the latest failure.")
    source_queue: str
    listener: str = Field(description="The listener that the stack trace names. Empty if it names none.")
    message_type: str
    reason: str = Field(description="RabbitMQ's dead-letter reason. Empty if a client published the messages.")
    owner: str | None = Field(description="The name of the owning team.")
    count: int = Field(description="Scanned messages that Warren has not replayed, archived or deleted since.")
    came_back: int = Field(description="How many of these messages failed again after a replay.")
    growth: int = Field(
        description="How many of the group's messages are new since the previous scan. For collected messages, "
        "how many arrived in the last 15 minutes."
    )
    first_failure_at: Moment | None
    last_failure_at: Moment | None
    silenced: bool
    state: GroupState


class FailureBucket(Schema):
    """The number of failed messages in one time interval of a histogram."""

    start: Moment
    seconds: int
    failed: int = Field(description="Messages that were never replayed.")
    came_back: int
    removed: int = Field(description="Messages that have since been replayed, archived or deleted.")


class GroupFieldValue(Schema):
    """A field value that is common in a group of failed messages."""

    value: str
    count: int
    share: float = Field(description="The value's share of the group's messages, from 0 to 1.")
    share_elsewhere: float | None = Field(description="The value's share in the other groups. Null if there are none.")


class GroupField(Schema):
    """A message field that has the same value in several messages of a failure group."""

    name: str = Field(examples=["body.customer.country", "header.x-app-version", "routing_key"])
    values: list[GroupFieldValue]


class GroupHistoryEntry(Schema):
    """An entry in the history of a group of failed messages."""

    kind: Literal[
        "note",
        "silenced",
        "unsilenced",
        "replayed",
        "archived",
        "deleted",
        "came_back",
        "came_back_elsewhere",
        "first_seen",
        "resolved",
        "unresolved",
        "reopened",
        "put_back",
    ]
    at: Moment
    by: str
    text: str
    count: int
    replay_id: int | None


class GroupVariant(Schema):
    """The messages of a group that have the same exception message, apart from IDs."""

    key: str
    text: str
    count: int


class FieldCount(Schema):
    """How many messages have a value. The value is empty for messages without the field."""

    value: str
    count: int


class FailureGroupDetail(FailureGroupItem):
    """A group of failed messages, with its stack trace, histogram, common fields and history."""

    successors: list[str] = Field(description="Always empty.")
    stack_trace: str
    variants: list[GroupVariant]
    histogram: list[FailureBucket]
    fields: list[GroupField] = Field(description="The most distinctive fields come first.")
    history: list[GroupHistoryEntry] = Field(description="Newest first.")


class GroupNote(StrictSchema):
    """A note about a group of failed messages."""

    text: Text = Field(min_length=1, max_length=MAX_NOTE, pattern=r"\S")


class GroupSettings(StrictSchema):
    """The settings of a group of failed messages."""

    silenced: bool = Field(strict=True, description="Silenced groups are listed last, and never notify as new.")


class ScanFilters(ArchiveQuery):
    """Filters for scanned messages."""

    group: Text = Field("", description="The key of a failure group.")
    text: Text = Field("", max_length=MAX_SEARCH, description="Text in the masked body or headers. Ignores case.")
    q: Text = Field("", max_length=MAX_SEARCH, description="A search with text, IDs and `field:value` terms.")
    variant: Text = Field("", description="The key of one of a group's `variants`.")
    field: Text = Field("", description="The full name of a field, such as `body.customer.country`.")
    value: Text = Field("", description="The value that `field` must have. Empty selects the messages without it.")
    came_back: bool = Field(default=False, description="Only messages that failed again after a replay.")

    def to_selection(self) -> Selection:
        groups, variants = ((one,) if one else () for one in (self.group, self.variant))
        return Selection(groups, (), self.text, self.field, (self.value,), self.came_back, variants, self.q.strip())


class ScanExportQuery(ScanFilters, RevealQuery):
    """Filters for scanned messages, and what to do with masked values and large bodies."""

    masked: bool = Field(default=False, description="Export a masked copy, whose masked messages can't be published.")
    skip_large: bool = Field(default=False, description="Leave out the messages whose bodies the scan has in part.")


class ScanMessagesQuery(PageQuery, ScanFilters):
    """One page of filtered messages."""


class FieldCountsQuery(ScanMessagesQuery):
    """One page of a field's values."""

    by: Text = Field(min_length=1, description="The full name of the field to group by.")


class ScannedMessage(Message, ContentDetails):
    """A scanned message, with sensitive values masked."""

    position: int = Field(description="The position in the scan, starting at 1.")
    digest: str = Field(description="Identifies the message in replay filters.")
    group: str
    size: int = Field(description="The size of the original body in bytes.")
    body_omitted: bool = Field(description="The body is empty because it was too large for the scan or this page.")


def serialize_scan(scan: Scan, remaining: int) -> dict[str, Any]:
    return {
        "id": scan.revision,
        "scanned_at": format_timestamp(scan.scanned_ms),
        "expires_at": format_timestamp(scan.expires_ms),
        "scanned_by": scan.by_whom,
        "messages": scan.count,
        "remaining": remaining,
        "queue_depth": scan.depth,
        "complete": not scan.limit_reason,
        "limit_reason": scan.limit_reason,
        "archived": scan.archived,
    }


def serialize_failure_group(row: DeadLetterGroupRow) -> dict[str, Any]:
    scan, scanned = row.scan, row.scanned
    described = ("title", "exception", "message", "source_queue", "listener", "message_type", "reason")
    return {
        "key": row.key,
        "broker_id": scan.broker_id,
        "vhost": scan.vhost,
        "queue": scan.queue,
        "scan_id": scan.revision,
        "archived": scan.is_archive,
        "scanned_at": format_timestamp(scan.scanned_ms),
        **{name: getattr(row.summary, name) for name in described},
        "owner": row.team.name if row.team else None,
        "count": scanned.count,
        "came_back": scanned.came_back,
        "growth": scanned.growth,
        "first_failure_at": format_timestamp(scanned.first_failure_s and scanned.first_failure_s * 1000),
        "last_failure_at": format_timestamp(scanned.last_failure_s and scanned.last_failure_s * 1000),
        "state": scanned.group.state,
        "silenced": scanned.group.silenced,
    }


def serialize_history_entry(entry: HistoryEntry) -> dict[str, Any]:
    return {
        "kind": entry.kind,
        "at": format_timestamp(entry.at_ms),
        "by": entry.by_whom,
        "text": entry.text,
        "count": entry.count,
        "replay_id": entry.job_id,
    }
