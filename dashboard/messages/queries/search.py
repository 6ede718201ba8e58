"""Searches all scans that a user may read, and describes what happened to each message found."""

import datetime as dt
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

import numpy as np

from brokers.core.text.queue_links import get_failure_group_url
from brokers.jobs.models import Job
from brokers.messages.content.bodies import format_body
from brokers.messages.content.grouping import build_failure_group
from brokers.messages.content.reading import Content, load_content_reader
from brokers.messages.index.extract import ERROR, summarize_group
from brokers.messages.index.index import load_index
from brokers.messages.index.query import match_query
from brokers.messages.index.records import RemovalKind
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import Selection
from brokers.messages.index.stories import Matches, Step, Stories
from brokers.messages.index.values import load_row_fields, split_words
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import ArchivedMessage, Scan
from brokers.messages.sending.watch.replay_outcome import get_replay_result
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

    @property
    def label(self) -> str:
        return LABELS[self.kind]

    @property
    def at(self) -> dt.datetime | None:
        return datetime_from_ms(self.at_ms)


@dataclass(frozen=True, slots=True)
class SearchResult:
    """A message with its last known state. `url` is empty if it is no longer in its queue or the archive."""

    scan: Scan
    state: str
    digest: str
    group_key: str
    message_id: str
    preview: str
    story: list[StoryEvent]
    url: str

    @property
    def label(self) -> str:
        return LABELS[self.state]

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
        by_queue = defaultdict(list)
        for scan in scans:
            by_queue[scan.broker_id, scan.vhost, scan.queue].append(scan)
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
            self._build_result(self._stories[queue].get_steps(number - self._starts[queue])[-_MAX_STEPS:])
            for number, queue in zip(numbers, self._starts.searchsorted(numbers, "right") - 1, strict=True)
        ]

    def list_selections(self) -> list[tuple[Scan, int, str]]:
        """Return each scan that has matches to act on, with their count and their URL."""
        counts = [(one.scan, int((one.mask & one.index.remaining_mask).sum())) for one in self.matches]
        selection = Selection(query=self.query)
        return [(scan, count, get_scan_messages_url(scan, selection)) for scan, count in counts if count]

    def _search_scan(self, scan: Scan) -> Matches:
        index = load_index(scan)
        self.cut_count += int((index.records["is_cut"] & index.remaining_mask).sum())
        return Matches(scan, index, match_query(scan, index, self.query, np.ones(len(index), np.bool_)))

    def _build_result(self, steps: Sequence[Step]) -> SearchResult:
        last, reader, story = steps[-1], load_content_reader(steps[0].scan.queue), list[StoryEvent]()
        for step in steps:
            message = next(iter_messages(step.scan, step.index, [step.row]))
            shown = (
                _read_content(reader.read(message.raw), self.query)
                if message.has_content
                else _read_fields(step, self.query)
            )
            story += _describe_step(step, shown.failure, message.archive_id, story[-1].kind if story else "")
        url = "" if last.removal else get_scan_messages_url(last.scan, Selection(digests=(message.digest,)))
        state = last.removal.kind.value if last.removal else "archived" if last.scan.is_archive else "queued"
        return SearchResult(
            last.scan, state, message.digest, last.group_key, shown.message_id, shown.preview, story, url
        )


def _describe_step(step: Step, failure: str, archive_id: int | None, before: str) -> Iterator[StoryEvent]:
    scan = step.scan
    replays = Job.objects.filter(kind=REPLAY, broker_id=scan.broker_id, params__vhost=scan.vhost)
    if not before and step.replay_token.isalnum() and (job := replays.filter(params__token=step.replay_token).first()):
        yield StoryEvent(RemovalKind.REPLAYED, job.created_ms, job.by_whom, job_id=job.pk)
    if before in {"", RemovalKind.REPLAYED}:
        url = get_failure_group_url(scan.broker_id, scan.vhost, scan.queue, step.group_key, is_archive=scan.is_archive)
        kind = "failed_again" if step.replay_token else "failed"
        yield StoryEvent(kind, step.failed_s * 1000 or None, text=failure, url=url)
    if archive_id and before != RemovalKind.ARCHIVED:
        rows = ArchivedMessage.objects.filter(pk=archive_id)
        for at_ms, by_whom, job_id in rows.values_list("archived_ms", "archived_by", "job"):
            if job_id and replays.filter(pk=job_id, params__kind="put_back_in_archive"):
                yield StoryEvent(RemovalKind.PUT_BACK, at_ms, by_whom, job_id=job_id)
            else:
                yield StoryEvent(RemovalKind.ARCHIVED, at_ms, by_whom)
    if removal := step.removal:
        text = _GONE if removal.kind is RemovalKind.GONE else ""
        if removal.kind is RemovalKind.REPLAYED and (job := replays.filter(pk=removal.job_id or 0).first()):
            text = get_replay_result(job, parse_replay_spec(job.params)).headline
        yield StoryEvent(removal.kind, removal.at_ms, removal.by_whom, text, removal.job_id)


def _read_content(content: Content, query: str) -> _ShownText:
    summary = summarize_group(content)
    text = ": ".join(filter(None, (summary.name, summary.message))) if summary.exception else summary.message
    preview = _build_preview(content.iter_body_fields(), query) or " ".join(format_body(content.body, 160)[0].split())
    return _ShownText(text or summary.name, _read_id(content), preview)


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
    fields = [f"{name[:60]} {value[:60]}" for name, value in islice(body, _COMPARED_FIELDS)]
    fields.sort(key=lambda field: -sum(word in field.casefold() for word in words))
    return " · ".join(fields[:_PREVIEW_FIELDS])


def _read_id(content: Content) -> str:
    try:
        return (get_text_property(content.masked_message.properties, "message_id") or b"").decode(errors="replace")
    except CodecError:
        return ""
