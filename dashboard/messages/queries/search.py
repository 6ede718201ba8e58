"""Searches all scans that a user may read, and describes what happened to each message found."""

import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import islice
from typing import Final

import numpy as np
from django.urls import reverse

from brokers.core.text.queue_links import get_failure_group_url
from brokers.jobs.models import Job
from brokers.messages.content.bodies import format_body
from brokers.messages.content.grouping import build_failure_group
from brokers.messages.content.reading import Content, load_queue_reader
from brokers.messages.content.replay_headers import MOVED, has_failed_again, read_publish_id
from brokers.messages.index.actions import find_queue_deletion_ms
from brokers.messages.index.extract import ERROR, summarize_group
from brokers.messages.index.index import load_index
from brokers.messages.index.query import match_query
from brokers.messages.index.records import Removal, RemovalKind
from brokers.messages.index.segments import MessageLoader, iter_messages
from brokers.messages.index.selection import Selection
from brokers.messages.index.stories import Copy, Matches, MessageJob, Step, Stories
from brokers.messages.index.values import load_row_fields, split_words
from brokers.messages.ledger.ledger import find_send_ms
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import ArchivedMessage, Reason, Scan, ScanKind
from brokers.messages.sending.watch.replay_outcome import get_replay_result
from brokers.messages.store.notes import Doubt
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import get_text_property
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.selected import get_scan_messages_url, get_scan_url

LABELS: Final = {
    "failed": "Failed",
    "failed_again": "Failed again",
    "queued": "In the queue",
    "replayed": "Replayed",
    "archived": "Archived",
    "deleted": "Deleted",
    "put_back": "Put back",
    "gone": "Missing from a later peek",
}
_QUEUE_DELETED: Final = "Queue deleted"
_COPY_KINDS: Final = {Reason.UNDO: "undo", Reason.ARCHIVED: "safety", Reason.EDIT: "edit"}
_COPY_LABELS: Final = {"undo": "Undo copy kept", "safety": "Archived without proof of delivery", "edit": "Edit kept"}
_GONE: Final = "It expired, was consumed or purged, or a consumer was holding it."
_PREVIEW_FIELDS: Final = 4
_COMPARED_FIELDS: Final = 200
_MAX_STEPS: Final = 10


@dataclass(frozen=True, slots=True)
class StoryEvent:
    """`text` is a failure's masked exception, or the result of a replay. `url` opens a failure's group."""

    kind: str
    at_ms: int | None
    by_whom: str = ""
    text: str = ""
    job_id: int | None = None
    url: str = ""
    title: str = ""

    @property
    def label(self) -> str:
        return self.title or LABELS[self.kind]

    @property
    def at(self) -> dt.datetime | None:
        return datetime_from_ms(self.at_ms)


@dataclass(frozen=True, slots=True)
class KeptCopy:
    """`kind` is "undo", "safety" or "edit"."""

    kind: str
    expires_ms: int | None

    @property
    def label(self) -> str:
        return _COPY_LABELS[self.kind]

    @property
    def expires_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.expires_ms)


@dataclass(frozen=True, slots=True)
class SearchResult:
    """A message with its last known state. `url` is empty if it is no longer in its queue or the archive."""

    scan: Scan
    state: str
    label: str
    digest: str
    group_key: str
    message_id: str
    preview: str
    story: list[StoryEvent]
    copies: list[KeptCopy]
    url: str
    # The job that has an undo copy of the last step.
    undo_job_id: int | None

    @property
    def is_waiting(self) -> bool:
        """Whether a replay can take the message from its queue or the archive."""
        return self.state in {"queued", "archived"} and self.scan.kind != ScanKind.COPIES

    @property
    def queue_url(self) -> str:
        return get_scan_url(self.scan)


@dataclass(frozen=True, slots=True)
class _ShownText:
    failure: str
    message_id: str
    preview: str


class Search:
    """The messages that match a search, newest failure first. Slice it to get results. Raises ScanUnavailableError."""

    def __init__(self, scans: Sequence[Scan], query: str) -> None:
        self.query = query
        self.matches: list[Matches] = []
        # The messages that are too large to be searched completely.
        self.cut_count = 0
        self._stories: list[Stories] = []
        # Each is loaded once, because one page's results share them.
        self._get_loader = cache(MessageLoader)
        self._get_reader = cache(load_queue_reader)
        self._find_deletion_ms = cache(find_queue_deletion_ms)
        self._get_headline = cache(lambda job: get_replay_result(job, parse_replay_spec(job.params)).headline)
        by_queue = defaultdict(list)
        for scan in sorted(scans, key=lambda scan: ScanKind.values.index(scan.kind)):
            by_queue[scan.place].append(scan)
        for related in by_queue.values():
            matches = [self._search_scan(scan) for scan in related]
            if any(one.mask.any() for one in matches):
                self.matches += matches
                self._stories.append(Stories(matches))
        times = [stories.failed_s for stories in self._stories]
        self._starts = np.cumsum([0, *map(len, times)])
        self._order = np.argsort(np.concatenate(times) if times else [], kind="stable")[::-1]

    def __len__(self) -> int:
        return len(self._order)

    def __getitem__(self, page: slice) -> list[SearchResult]:
        numbers = self._order[page]
        return [
            self._build_result(self._stories[queue], number - self._starts[queue])
            for number, queue in zip(numbers, self._starts.searchsorted(numbers, "right") - 1, strict=True)
        ]

    def list_actionable_matches(self) -> list[Matches]:
        """Return the matches that are still in their queue or the archive."""
        return [
            Matches(one.scan, one.index, one.mask & one.index.remaining_mask)
            for one in self.matches
            if one.scan.kind != ScanKind.COPIES
        ]

    def list_selections(self) -> list[tuple[Scan, int, str]]:
        """Return each scan that has matches to act on, with their count and their URL."""
        counts = [(one.scan, int(one.mask.sum())) for one in self.list_actionable_matches()]
        selection = Selection(query=self.query)
        return [(scan, count, get_scan_messages_url(scan, selection)) for scan, count in counts if count]

    def _search_scan(self, scan: Scan) -> Matches:
        index = load_index(scan)
        self.cut_count += int((index.records["is_cut"] & index.remaining_mask).sum())
        return Matches(scan, index, match_query(scan, index, self.query, index.known_mask & ~index.pending_mask))

    def _build_result(self, stories: Stories, number: int) -> SearchResult:
        steps = stories.get_steps(number)[-_MAX_STEPS:]
        last = steps[-1]
        texts = [self._read_step(step) for step in steps]
        shown = next((text for text in reversed(texts) if text.preview), texts[-1])
        story: list[StoryEvent] = []
        for step, text in zip(steps, texts, strict=True):
            before = story[-1].kind if story else ""
            story += _describe_arrival(step, text.failure or shown.failure, before)
            for removal in filter(None, (step.removal, step.put_back)):
                story.append(self._describe_removal(removal, stories.load_job(removal.job_id or 0)))
        state = "queued" if last.scan.is_peek else "archived"
        if last.removal:
            state = (last.put_back or last.removal).kind.value
        label = LABELS[state]
        url = "" if last.removal else _get_message_url(last)
        if state == "queued" and (deleted_ms := self._find_deletion_ms(last.scan) or 0) >= last.stored_ms:
            story.append(StoryEvent("gone", deleted_ms, title=_QUEUE_DELETED))
            state = "gone"
            label = _QUEUE_DELETED
        if last.scan.is_archive and not last.removal:
            rows = ArchivedMessage.objects.filter(pk=int(last.index.records["origin"][last.row])).exclude(doubt="")
            for code in rows.values_list("doubt", flat=True):
                story[-1] = replace(story[-1], text=str(Doubt(code).label))
        copies = [KeptCopy(_COPY_KINDS[copy.reason], copy.expires_ms) for step in steps for copy in step.copies]
        undo_job_id = next((copy.job_id for copy in last.copies if copy.reason is Reason.UNDO), None)
        return SearchResult(
            last.scan,
            state,
            label,
            last.digest,
            last.group_key,
            shown.message_id,
            shown.preview,
            story,
            copies,
            url,
            undo_job_id,
        )

    def _read_step(self, step: Step) -> _ShownText:
        stays: list[Step | Copy] = [step, *step.copies]
        for stored in stays:
            message = next(self._get_loader(stored.scan).iter_messages(stored.index, [stored.row]))
            if message.has_content:
                return _read_content(self._get_reader(*step.scan.place).read(message.raw), self.query)
        return _read_fields(step, self.query)

    def _describe_removal(self, removal: Removal, found: MessageJob | None) -> StoryEvent:
        text = _GONE if removal.kind is RemovalKind.GONE else ""
        if removal.kind is RemovalKind.REPLAYED and found:
            text = self._get_headline(found.job)
        title = "Edited and replayed" if found and found.spec.is_edited else ""
        return StoryEvent(removal.kind, removal.at_ms, removal.by_whom, text, removal.job_id, title=title)


def _get_message_url(step: Step) -> str:
    scan = step.scan
    if scan.kind == ScanKind.COPIES:
        return reverse("pages:safety_copies", args=[scan.broker_id], query={"vhost": scan.vhost, "name": scan.queue})
    return get_scan_messages_url(scan, Selection(digests=(step.digest,)))


def _describe_arrival(step: Step, failure: str, before: str) -> Iterator[StoryEvent]:
    """Yield how a step began. `before` is the kind of the story's last event so far."""
    scan = step.scan
    sent = None if before else _describe_earlier_replay(step)
    if sent and has_failed_again(step.replay_token):
        yield sent
    was_taken_over = step.job is not None and step.job.spec.undo_of is not None
    if not before or (before == RemovalKind.REPLAYED and not was_taken_over):
        url = get_failure_group_url(*scan.place, step.group_key, is_archive=scan.is_archive)
        kind = "failed_again" if has_failed_again(step.replay_token) else "failed"
        yield StoryEvent(
            kind, step.failed_s * 1000 or None, text=failure, url="" if scan.kind == ScanKind.COPIES else url
        )
    if sent and not has_failed_again(step.replay_token):
        yield replace(sent, title="Moved here")
    if step.was_put_back and step.job and before != RemovalKind.PUT_BACK:
        yield StoryEvent(RemovalKind.PUT_BACK, step.stored_ms, step.job.job.by_whom, job_id=step.job.job.pk)
    elif scan.is_archive and before != RemovalKind.ARCHIVED:
        rows = ArchivedMessage.objects.filter(pk=int(step.index.records["origin"][step.row]))
        for at_ms, by_whom in rows.values_list("archived_ms", "archived_by"):
            yield StoryEvent(RemovalKind.ARCHIVED, at_ms, by_whom)
    elif scan.kind == ScanKind.COPIES and step.removal is None and before != RemovalKind.ARCHIVED:
        yield StoryEvent(RemovalKind.ARCHIVED, step.stored_ms)


def _describe_earlier_replay(step: Step) -> StoryEvent | None:
    """The message names the replay that sent it, but no scan has the stay that this replay ended."""
    token = step.replay_token.removeprefix(MOVED)
    if not token.isalnum():
        return None
    replays = Job.objects.filter(kind=REPLAY, broker_id=step.scan.broker_id, params__vhost=step.scan.vhost)
    job = replays.filter(params__token=token).first()
    if job is None:
        return None
    raw = next(iter_messages(step.scan, step.index, [step.row])).raw
    return StoryEvent(
        RemovalKind.REPLAYED, find_send_ms(job.pk, read_publish_id(raw.properties)), job.by_whom, job_id=job.pk
    )


def _read_content(content: Content, query: str) -> _ShownText:
    summary = summarize_group(content)
    text = ": ".join(filter(None, (summary.name, summary.message))) if summary.exception else summary.message
    body = _build_preview(content.iter_body_fields(), query) or " ".join(format_body(content.body, 160)[0].split())
    preview = " · ".join(filter(None, (summary.message_type, body)))
    return _ShownText(text or summary.name, _read_id(content), preview)


def describe_message(content: Content) -> str:
    """Return a message's ID, or else the start of its body."""
    text = _read_content(content, "")
    return text.message_id or text.preview


def _read_fields(step: Step, query: str) -> _ShownText:
    """Describe a message that Warren no longer has. An erased message doesn't have fields either."""
    fields = load_row_fields(step.scan, step.index, step.row)
    group = build_failure_group(
        "", fields.get("reason", ""), "", fields.get("exception", ""), fields.get(ERROR, ""), ()
    )
    body = ((name.removeprefix("body."), value) for name, value in fields.items() if name.startswith("body."))
    return _ShownText(group.title if fields else "", fields.get("property.message_id", ""), _build_preview(body, query))


def _build_preview(body: Iterable[tuple[str, str]], query: str) -> str:
    """Return a few body fields, starting with those that match."""
    words = [word.decode() for word in split_words(query.casefold())]
    pairs = ((name.strip("[]."), value) for name, value in islice(body, _COMPARED_FIELDS) if value != "null")
    fields = [f"{name[:60]} {value[:60]}".lstrip() for name, value in pairs]
    fields.sort(key=lambda field: -sum(word in field.casefold() for word in words))
    return " · ".join(fields[:_PREVIEW_FIELDS])


def _read_id(content: Content) -> str:
    try:
        return (get_text_property(content.masked_message.properties, "message_id") or b"").decode(errors="replace")
    except CodecError:
        return ""
