"""Builds a replay's page and its live updates."""

import datetime as dt
from collections import Counter
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import (
    build_dead_letters_url,
    build_queue_url,
    get_archive_url,
    get_failure_group_url,
)
from brokers.jobs.models import ACTIVE, JobState
from brokers.jobs.services import get_worker_last_seen
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.watch_state import load_watch
from brokers.messages.models import LedgerBatch
from brokers.messages.reading.consuming.memory_budget import ARCHIVE_ADVICE
from brokers.messages.sending.watch.replay_outcome import Outcome, ReplayResult
from brokers.messages.sending.watch.result_warnings import RETRIES_REFUSED, RETRIES_UNKNOWN
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import Cells, View, hash_static_content
from dashboard.messages.queries.replays.doubts import UnconfirmedMessageGroup, group_unconfirmed_messages
from dashboard.messages.queries.replays.dry_run import DryRunSummary
from dashboard.messages.queries.replays.job_permissions import describe_missing_job_permission
from dashboard.messages.queries.replays.ledger import NOT_CONFIRMED, LedgerMessage, read_ledger_messages
from dashboard.messages.queries.replays.progress import (
    ReplayProgress,
    compute_current_rate,
    compute_rate_series,
    estimate_batch_time_spans,
)
from dashboard.messages.queries.replays.progress_bar import build_live_progress_values, get_expected_message_count
from dashboard.messages.queries.replays.rate_chart import build_rate_chart
from dashboard.messages.queries.replays.undo import UndoCard, build_undo_card
from dashboard.messages.queries.replays.visible_replays import (
    Replay,
    can_pause_replay,
    get_visible_replay,
)
from dashboard.messages.queries.replays.words import OUTCOMES, Tile, build_count_tiles, describe_replay, get_state_badge

PAGE_SIZE = 25
# Workers poll for jobs twice a second while one is queued.
_WORKER_MS = 7000


@dataclass(frozen=True, slots=True)
class LedgerRow:
    message: LedgerMessage
    at: dt.datetime | None
    word: str
    icon: str
    tone: str

    @property
    def has_route(self) -> bool:
        """A message can be held back before it gets one."""
        return bool(self.message.exchange or self.message.routing_key)

    @property
    def formatted_size(self) -> str:
        return formats.format_size(self.message.size)


@dataclass(frozen=True, slots=True)
class ReplayPage:
    """The data for a replay's page.

    - `rows` holds the entries of the message log.
    - `open` is true if the log is filtered to show only unconfirmed messages.
    - `doubts` holds the groups of messages whose delivery is uncertain.
    - `may_steer` is true if the user may pause or cancel the replay.
    - `missing_permission` says why the user may not resume or change it, or resolve its messages in doubt.
    """

    replay: Replay
    result: ReplayResult
    progress: ReplayProgress
    dry_run: DryRunSummary | None
    chart: StandaloneChart | None
    rows: tuple[LedgerRow, ...]
    doubts: list[UnconfirmedMessageGroup]
    story: str
    tiles: tuple[Tile, ...]
    dry_run_at: dt.datetime | None
    no_worker: bool
    open: bool
    number: int
    may_steer: bool
    missing_permission: str
    cells: Cells
    undo: UndoCard | None

    @property
    def state(self) -> tuple[str, str, str]:
        """The label, icon and color of the replay's state."""
        return get_state_badge(self.replay)

    @property
    def is_active(self) -> bool:
        return self.replay.job.state in ACTIVE

    @property
    def warnings(self) -> list[str]:
        """Retries have their own card."""
        return [warning for warning in self.result.warnings if warning not in {RETRIES_UNKNOWN, RETRIES_REFUSED}]

    @property
    def retry_questions(self) -> list[str]:
        return [] if self.is_active or self.missing_permission else self.replay.retry_questions

    @property
    def has_unsent_messages(self) -> bool:
        """Whether the message list has something to explain."""
        progress = self.progress
        return any((progress.uncertain_delivery_count, progress.undelivered_count, progress.skipped_count))

    @property
    def offers_reveal(self) -> bool:
        has_masks = self.replay.reader.has_masking_rules or any(row.message.is_masked for row in self.rows)
        return self.replay.may_reveal and has_masks

    @property
    def cause(self) -> str:
        """Why the job stopped or fell short, if its status message adds to the headline."""
        message = self.replay.status_without_warnings
        if self.replay.job.state == JobState.DONE or self.result.outcome is Outcome.CANCELED:
            return message.partition(". ")[2]
        return message

    @property
    def watch_status(self) -> str:
        job = self.replay.job
        error = load_watch(job.progress).error
        if error and error not in self.result.detail:
            return f"{error} Later failures are not included."
        return "Warren is still watching for failures." if job.follow_up_ms and not error else ""

    @property
    def next_step(self) -> tuple[str, str] | None:
        """The label and URL of the most useful page after the job has ended."""
        if self.result.has_failures:
            step = "View the failed messages", self._failed_messages_url
        elif self.replay.job.is_live or self.doubts:
            return None
        elif ARCHIVE_ADVICE in self.cause and self.may_steer and self.replay.job.broker_id:
            query = urlencode({"vhost": self.replay.spec.vhost, "name": self.replay.spec.queue})
            step = "Move to archive…", f"{reverse('pages:scan_move', args=[self.replay.job.broker_id])}?{query}"
        elif self.replay.spec.archives and self.result.outcome is Outcome.SUCCEEDED:
            place = self.replay.job.broker_id or 0, self.replay.spec.vhost, self.replay.spec.queue
            step = "View the archived messages", get_archive_url(*place)
        elif self.replay.spec.is_put_back and self.result.outcome is Outcome.SUCCEEDED:
            step = "View the messages", self.target_messages_url
        elif self.target_queue_url and (self.result.is_pending or self.result.outcome is Outcome.UNKNOWN):
            step = "View the target queue", self.target_queue_url
        elif self.remaining_count or self.result.outcome is Outcome.INTERRUPTED:
            step = "View the remaining messages", self.source_messages_url
        else:
            step = "Back to dead letters", reverse("pages:dead_letters")
        return step if step[1] else None

    @property
    def _failed_messages_url(self) -> str:
        replay, queues = self.replay, load_watch(self.replay.job.progress).failure_queues
        if replay.hides_target or replay.target is None or not queues:
            broker_id = replay.job.broker_id
            return build_dead_letters_url(broker_id, replay.spec.vhost, replay.spec.queue) if broker_id else ""
        name = max(queues, key=lambda name: (queues[name].failed, queues[name].suspected + queues[name].unread))
        return build_dead_letters_url(replay.target.pk, replay.spec.target_vhost, name)

    @property
    def matching_entry_count(self) -> int:
        return self.unconfirmed_count if self.open else self.total_entry_count

    @property
    def total_entry_count(self) -> int:
        return self.progress.outcomes.total()

    @property
    def unconfirmed_count(self) -> int:
        return sum(self.progress.outcomes[outcome] for outcome in NOT_CONFIRMED)

    @property
    def source_messages_url(self) -> str:
        """The URL of the source queue's messages, or "" if its broker was removed."""
        replay = self.replay
        if replay.spec.undo_of is not None:
            return reverse("pages:replay", args=[replay.spec.undo_of])
        build_url = get_archive_url if replay.spec.from_archive else build_dead_letters_url
        return build_url(replay.job.broker.pk, replay.spec.vhost, replay.spec.queue) if replay.job.broker else ""

    @property
    def failure_group_url(self) -> str:
        """Empty unless the replay covers exactly one failure group."""
        replay, scanned = self.replay, self.replay.spec.select.from_scan
        keys = scanned.groups if scanned else ()
        if replay.job.broker is None or len(keys) != 1 or not replay.may_peek:
            return ""
        return get_failure_group_url(
            replay.job.broker.pk, replay.spec.vhost, replay.spec.queue, keys[0], is_archive=replay.spec.from_archive
        )

    @property
    def remaining_count(self) -> int:
        """The number of messages left in the queue when the replay ended, or 0 if unknown."""
        job = self.replay.job
        return 0 if job.is_live or self.replay.spec.from_archive else self.replay.get_message_count("left")

    @property
    def target_queue_url(self) -> str:
        """The URL of the target queue, or "" if the replay doesn't have exactly one target queue."""
        place = self._single_target_queue
        return "" if place is None else build_queue_url(*place)

    @property
    def target_messages_url(self) -> str:
        return "" if self._single_target_queue is None else build_dead_letters_url(*self._single_target_queue)

    @property
    def _single_target_queue(self) -> tuple[int, str, str] | None:
        replay = self.replay
        reached = replay.target_queues or tuple(load_watch(replay.job.progress).targets)
        if replay.hides_target or replay.target is None or len(reached) != 1:
            return None
        return replay.target.pk, replay.spec.target_vhost, reached[0]

    @property
    def rate_limit_form_value(self) -> str:
        rate = self.replay.spec.rate
        return "" if rate is None else f"{rate:.10g}"

    @property
    def is_rate_read_only(self) -> bool:
        return self.replay.job.state not in {JobState.PAUSED, JobState.WAITING}

    @property
    def previous_page_number(self) -> int:
        return self.number - 1

    @property
    def next_page_number(self) -> int | None:
        return self.number + 1 if self.number * PAGE_SIZE < self.matching_entry_count else None

    @property
    def live_update_params(self) -> dict[str, Any]:
        job = self.replay.job
        return {"replay": job.pk, "broker": job.broker_id, "open": self.open, "page": self.number}

    def build_live_view(self) -> View:
        job = self.replay.job
        notices = self.replay.stall_reason, self.no_worker, self.replay.status_message
        result = self.result.outcome, self.result.detail, self.watch_status, self.undo.count if self.undo else 0
        shape = hash_static_content(
            job.state, job.asked, notices, result, job.counts, sorted(self.progress.outcomes.items())
        )
        return View(cells=self.cells, shape=shape)


def build_replay_page(
    rights: Rights, replay_id: int, zone: dt.tzinfo, now_ms: int, *, open_only: bool = False, number: int = 1
) -> ReplayPage | None:
    """Return the data for a replay's page, or None if the user can't see the replay."""
    replay = get_visible_replay(rights, replay_id)
    if replay is None:
        return None
    job = replay.job
    outcomes, batches = _summarize_ledger(job.pk)
    dry_run = replay.dry_run_summary
    sent = estimate_batch_time_spans(batches, replay.spec.rate)
    progress = ReplayProgress(
        job.state,
        outcomes,
        get_expected_message_count(replay, dry_run),
        0.0 if replay.stall_reason else compute_current_rate(sent, now_ms),
    )
    start_ms, end_ms = job.started_ms or now_ms, job.ended_ms or now_ms
    values = compute_rate_series(sent, start_ms, end_ms, ended=job.ended_ms is not None) if sent else []
    cells = build_live_progress_values(replay, progress)
    tiles = build_count_tiles(progress, replay.spec)
    listed = NOT_CONFIRMED if open_only else ()
    lines = read_ledger_messages(replay, listed, start=(number - 1) * PAGE_SIZE, count=PAGE_SIZE, newest_first=True)
    return ReplayPage(
        replay=replay,
        result=replay.result,
        progress=progress,
        dry_run=dry_run,
        chart=build_rate_chart(values, start_ms, end_ms, replay.spec.rate),
        rows=tuple(build_ledger_row(replay, message, zone) for message in lines),
        doubts=group_unconfirmed_messages(replay) if progress.uncertain_delivery_count and not job.is_live else [],
        story=describe_replay(replay, now_ms),
        tiles=tuple(tile for tile in tiles if not cells[tile.key].zero and not cells[tile.key].unknown),
        dry_run_at=formats.to_datetime(dry_run.at_ms, zone) if dry_run else None,
        no_worker=_is_waiting_for_worker(replay, now_ms),
        open=open_only,
        number=number,
        may_steer=can_pause_replay(rights, replay),
        missing_permission=describe_missing_job_permission(rights, replay.job),
        cells=cells,
        undo=build_undo_card(rights, replay, zone),
    )


def build_ledger_row(replay: Replay, message: LedgerMessage, zone: dt.tzinfo) -> LedgerRow:
    word, icon, tone = OUTCOMES[message.outcome]
    if message.outcome in {MessageOutcome.DELETED, MessageOutcome.SENT}:
        word = replay.spec.result_label
    return LedgerRow(message, formats.to_datetime(message.written_ms, zone), word, icon, tone)


def _is_waiting_for_worker(replay: Replay, now_ms: int) -> bool:
    job = replay.job
    if job.state != JobState.QUEUED or now_ms - job.created_ms < _WORKER_MS:
        return False
    return now_ms - (get_worker_last_seen() or 0) > _WORKER_MS


def _summarize_ledger(job_id: int) -> tuple[Counter[MessageOutcome], list[tuple[int, int, int]]]:
    """Return the message counts by outcome, and (time logged, time confirmed, messages sent) for each sent batch."""
    outcomes: Counter[int] = Counter()
    arrived = []
    batches = LedgerBatch.objects.filter(job_id=job_id).order_by("number")
    for written_ms, settled_ms, codes in batches.values_list("written_ms", "settled_ms", "outcomes").iterator():
        page_codes = bytes(codes)
        outcomes.update(page_codes)
        sent = page_codes.count(MessageOutcome.SENT)
        if settled_ms is not None and sent:
            arrived.append((written_ms, settled_ms, sent))
    return Counter({MessageOutcome(code): count for code, count in outcomes.items()}), arrived
