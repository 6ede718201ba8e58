"""Loads the messages stored by a queue scan for display, and decides which actions the user may run."""

from dataclasses import dataclass, replace
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from brokers.core.text import formats
from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.reading import Content, ContentReader
from brokers.messages.content.replay_headers import has_failed_again, read_arrival_id
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.index import Rows, ScanIndex
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import Selection
from brokers.messages.index.store import StoredMessage
from brokers.messages.models import ArchivedMessage, Scan
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import BrokerObject
from dashboard.accounts.guards import describe_missing_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.distinguishing_fields import describe_distinguishing_fields, find_distinguishing_fields
from dashboard.messages.queries.message_view import (
    MessageEvent,
    MessageView,
    build_message_view,
    parse_header_timestamp,
)
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.selected import build_query_params_for_action


class ActionButton(NamedTuple):
    label: str
    page: str
    icon: str
    css: str = ""


_REPLAY: Final = ActionButton("Replay", "pages:replay_selection", "replay")
_ARCHIVE: Final = ActionButton("Archive", "pages:archive_selection", "inbox")
_PUT_BACK: Final = ActionButton("Put back", "pages:archived_put_back", "rollback")
_EXPORT: Final = ActionButton("Export", "pages:scan_export", "down")
_DELETE: Final = ActionButton("Delete", "pages:delete_selection", "trash", css="btn--danger")


@dataclass(frozen=True, slots=True)
class AllowedActions:
    """`unavailable` gives the reason if the user may neither replay nor delete the selected messages."""

    params: list[tuple[str, str]]
    is_archive: bool
    can_replay: bool
    can_delete: bool
    unavailable: str = ""
    # Messages that are put back would be collected again.
    is_collected: bool = False

    @property
    def query(self) -> str:
        return urlencode(self.params)

    @property
    def buttons(self) -> list[ActionButton]:
        buttons = []
        if self.can_replay:
            buttons.append(_REPLAY)
        if self.can_replay and not self.is_collected:
            buttons.append(_PUT_BACK if self.is_archive else _ARCHIVE)
        buttons.append(_EXPORT)
        if self.can_delete:
            buttons.append(_DELETE._replace(page="pages:archived_delete") if self.is_archive else _DELETE)
        return buttons

    @property
    def other_buttons(self) -> list[ActionButton]:
        return [button for button in self.buttons if button is not _REPLAY]


@dataclass(frozen=True, slots=True)
class SampleMessage:
    """One example message from a group of similar dead letters, with a short label that identifies it."""

    message: MessageView
    label: str
    came_back: bool


def get_allowed_actions(rights: Rights, scan: Scan, selection: Selection) -> AllowedActions:
    query = parse_qsl(urlencode(build_query_params_for_action(scan, selection), doseq=True), keep_blank_values=True)
    may_purge = rights.has_permission(Permission.PURGE, scan.broker_id, scan.vhost, scan.queue)
    queues = BrokerObject.objects.filter(broker_id=scan.broker_id, kind=Kind.QUEUE.value, vhost=scan.vhost)
    detail = queues.filter(name=scan.queue).values_list("detail", flat=True).first()
    if not scan.is_archive and detail is not None and decode_queue_detail(bytes(detail)).type == "stream":
        unavailable = "Messages can’t be removed from a stream."
    elif not rights.has_permission(Permission.REPLAY, scan.broker_id, scan.vhost, scan.queue):
        unavailable = describe_missing_permission(rights, Permission.REPLAY, scan.broker, scan.vhost)
    else:
        collected = scan.is_archive and is_collected(scan.broker_id, scan.vhost, scan.queue)
        return AllowedActions(query, scan.is_archive, can_replay=True, can_delete=may_purge, is_collected=collected)
    return AllowedActions(
        query, scan.is_archive, can_replay=False, can_delete=scan.is_archive and may_purge, unavailable=unavailable
    )


def load_messages_for_display(scan: Scan, index: ScanIndex, reader: ContentReader, rows: Rows) -> list[MessageView]:
    """Sensitive values are masked. Each preview shows the body fields that distinguish a message from the others."""
    messages = list(iter_messages(scan, index, rows))
    contents = [reader.read(message.raw) for message in messages]
    views = [
        _build_scanned_message_view(scan, message, content) for message, content in zip(messages, contents, strict=True)
    ]
    texts = describe_distinguishing_fields(contents)
    return [replace(message, start=text or message.start) for message, text in zip(views, texts, strict=True)]


def load_sample_messages(scan: Scan, index: ScanIndex, reader: ContentReader, rows: Rows) -> list[SampleMessage]:
    """Sensitive values are masked."""
    messages = list(iter_messages(scan, index, rows))
    contents = [reader.read(message.raw) for message in messages]
    samples = []
    for message, content, fields in zip(messages, contents, find_distinguishing_fields(contents), strict=True):
        view = _build_scanned_message_view(scan, message, content)
        name, value = fields[0] if fields else ("", dict(view.properties).get("message_id", ""))
        label = f"{name} {value}" if name and value.isdigit() else value or f"Message {message.position:,}"
        came_back = has_failed_again(read_arrival_id(message.raw.properties, scan.queue))
        samples.append(SampleMessage(view, label, came_back=came_back))
    return samples


def _build_scanned_message_view(scan: Scan, message: StoredMessage, content: Content) -> MessageView:
    count = message.delivery_count
    detail = "no delivery count" if count is None else f"delivery count {count}"
    end = MessageEvent(datetime_from_ms(scan.scanned_ms), "ok", "ok", "Peeked at by", scan.by_whom or "Warren", detail)
    note = ""
    if message.archive_id and (row := ArchivedMessage.objects.filter(pk=message.archive_id).first()):
        end = MessageEvent(
            datetime_from_ms(row.archived_ms), "ok", "ok", "Archived by", row.archived_by or "Warren", detail
        )
        note = row.note
    view = build_message_view(message.position, content, message.digest, end, archive_id=message.archive_id, note=note)
    view = replace(view, died=parse_header_timestamp(read_failure_time(message.raw.properties, message.raw.body)))
    if not message.has_content:
        return replace(view, note="This message is no longer in the archive.", download="")
    if not message.is_body_truncated:
        return view
    if not scan.is_archive:
        note = "Warren stores only the start of this body. Downloading the message reads the queue again."
    return replace(view, size=formats.format_size(message.size), note=note, download="")
