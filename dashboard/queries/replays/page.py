"""A replay's page: what it draws, and what live frames carry."""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from brokers.jobs.models import JobState
from brokers.jobs.services import worker_seen
from brokers.messages.models import LedgerPage
from brokers.messages.replay.ledger import LetterOutcome
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.queries.queues.addresses import letters_url, queue_url
from dashboard.queries.replays.dry_run import DryRunSummary, counted, verb_for
from dashboard.queries.replays.ledger import NOT_CONFIRMED, Letter, letters
from dashboard.queries.replays.pace_chart import PaceChart, pace_chart
from dashboard.queries.replays.progress import Progress, pace, paces, stretches
from dashboard.queries.replays.visible_replays import Replay, may_send, may_steer, visible_replay
from dashboard.queries.replays.words import OUTCOMES, Tile, remainder, state_words, story, tiles

PAGE_SIZE = 25
# Up to so many messages in doubt can be selected one by one.
_DECIDED_SINGLY = 20
# Workers look for jobs twice a second while one is queued.
_WORKER_MS = 7000


@dataclass(frozen=True, slots=True)
class ReplayStep:
    """A step in the progress bar. `css`: is-done, is-now or is-todo. `key` is that of its cell, where it has one."""

    name: str
    says: str
    css: str
    key: str = ""


@dataclass(frozen=True, slots=True)
class LedgerRow:
    """A line of the ledger in words."""

    letter: Letter
    at: dt.datetime | None
    word: str
    icon: str
    tone: str

    @property
    def tries(self) -> str:
        """The number of the replay that this was for the message."""
        return formats.count(self.letter.replays + 1)

    @property
    def size(self) -> str:
        """The size of its body."""
        return formats.size(self.letter.size)


@dataclass(frozen=True, slots=True)
class ReplayPage:
    """All that the page shows. `rows` are lines of the ledger, newest first: all, or with `open` the unconfirmed.

    `doubts` are messages to decide on individually, if there are few. `no_worker`: it is queued, and no worker has
    looked since. `may_steer`: the user may pause and cancel it; `may_send`: resume it, and send messages again.
    """

    replay: Replay
    progress: Progress
    dry_run: DryRunSummary | None
    steps: tuple[ReplayStep, ...]
    chart: PaceChart | None
    rows: tuple[LedgerRow, ...]
    doubts: tuple[LedgerRow, ...]
    story: str
    tiles: tuple[Tile, ...]
    dry_run_at: dt.datetime | None
    no_worker: bool
    open: bool
    number: int
    may_steer: bool
    may_send: bool
    cells: Cells

    @property
    def state(self) -> tuple[str, str, str]:
        """The state's word, icon and tone."""
        return state_words(self.replay)

    @property
    def lines(self) -> int:
        """How many lines of the ledger are listed, over all pages."""
        return self.not_confirmed if self.open else self.all_lines

    @property
    def all_lines(self) -> int:
        """How many lines the whole ledger has."""
        return self.progress.outcomes.total()

    @property
    def not_confirmed(self) -> int:
        """Lines of messages that were not confirmed."""
        return sum(self.progress.outcomes[outcome] for outcome in NOT_CONFIRMED)

    @property
    def source_url(self) -> str:
        """The address of the messages that stayed behind, empty if their broker was removed."""
        replay = self.replay
        return letters_url(replay.job.broker.pk, replay.spec.vhost, replay.spec.queue) if replay.job.broker else ""

    @property
    def left(self) -> int:
        """How many messages stayed in the queue when this replay ended, 0 where that isn't known."""
        job = self.replay.job
        return 0 if job.is_live or self.replay.spec.inbox else self.replay.count("left")

    @property
    def target_url(self) -> str:
        """The address of the queue that this replay fills, empty if there are several."""
        place = self._target
        return "" if place is None else queue_url(*place)

    @property
    def reached_url(self) -> str:
        """The address of the messages in the queue that this replay fills, empty if there are several."""
        return "" if self._target is None else letters_url(*self._target)

    @property
    def _target(self) -> tuple[int, str, str] | None:
        replay = self.replay
        reached = replay.reached
        if replay.hides_target or replay.target is None or len(reached) != 1:
            return None
        return replay.target.pk, replay.target_vhost, reached[0]

    @property
    def rate(self) -> str:
        """The rate as its field has it: blank without a limit."""
        rate = self.replay.spec.rate
        return "" if rate is None else f"{rate:.10g}"

    @property
    def rate_fixed(self) -> bool:
        """The rate can't be changed now."""
        return self.replay.job.state not in {JobState.PAUSED, JobState.WAITING}

    @property
    def newer(self) -> int:
        """The number of the page before this one."""
        return self.number - 1

    @property
    def older(self) -> int | None:
        """The number of the next page of the ledger, None on the last."""
        return self.number + 1 if self.number * PAGE_SIZE < self.lines else None

    @property
    def subscription(self) -> dict[str, Any]:
        """What the page subscribes to."""
        job = self.replay.job
        return {"replay": job.pk, "broker": job.broker_id, "open": self.open, "page": self.number}

    def view(self) -> View:
        """Return what a live subscription gets. The ledger, the bar and the chart are drawn anew as it goes on."""
        job = self.replay.job
        notices = self.replay.waits_for, self.no_worker, self.replay.sentence
        shape = shape_of(job.state, job.asked, notices, job.counts, sorted(self.progress.outcomes.items()))
        return View(cells=self.cells, shape=shape)


def replay_page(
    rights: Rights, replay_id: int, zone: dt.tzinfo, now_ms: int, *, open_only: bool = False, number: int = 1
) -> ReplayPage | None:
    """Return a replay's page, None if the user does not see it."""
    replay = visible_replay(rights, replay_id)
    if replay is None:
        return None
    job = replay.job
    outcomes, pages = _read(job.pk)
    dry_run = replay.dry_run
    sent = stretches(pages, replay.spec.rate)
    progress = Progress(job.state, outcomes, _expected(replay, dry_run), pace(sent, now_ms))
    start_ms, end_ms = job.started_ms or now_ms, job.ended_ms or now_ms
    values = paces(sent, start_ms, end_ms, ended=job.ended_ms is not None) if sent else []
    steps = tuple(_steps(replay, progress, dry_run))
    listed = NOT_CONFIRMED if open_only else ()
    lines = letters(replay, listed, start=(number - 1) * PAGE_SIZE, count=PAGE_SIZE, newest_first=True)
    return ReplayPage(
        replay=replay,
        progress=progress,
        dry_run=dry_run,
        steps=steps,
        chart=pace_chart(values, start_ms, end_ms, replay.spec.rate, zone),
        rows=tuple(_row(replay, letter, zone) for letter in lines),
        doubts=tuple(_row(replay, letter, zone) for letter in _doubts(replay, progress)),
        story=story(replay, now_ms),
        tiles=tuple(tiles(progress, replay.count("came_back"), replay.spec.target.kind)),
        dry_run_at=formats.moment(dry_run.at_ms, zone) if dry_run else None,
        no_worker=_no_worker(replay, now_ms),
        open=open_only,
        number=number,
        may_steer=may_steer(rights, replay),
        may_send=may_send(rights, replay),
        cells=_cells(replay, progress, steps),
    )


def _row(replay: Replay, letter: Letter, zone: dt.tzinfo) -> LedgerRow:
    word, icon, tone = OUTCOMES[letter.outcome]
    if letter.outcome is LetterOutcome.DELETED and replay.spec.target.kind == "inbox":
        word = "Archived"
    return LedgerRow(letter, formats.moment(letter.written_ms, zone), word, icon, tone)


def _doubts(replay: Replay, progress: Progress) -> Iterable[Letter]:
    if replay.job.is_live or not 0 < progress.in_doubt <= _DECIDED_SINGLY:
        return ()
    return letters(replay, (LetterOutcome.DOUBT,))


def _no_worker(replay: Replay, now_ms: int) -> bool:
    job = replay.job
    if job.state != JobState.QUEUED or now_ms - job.created_ms < _WORKER_MS:
        return False
    return now_ms - (worker_seen() or 0) > _WORKER_MS


def _read(job_id: int) -> tuple[Counter[LetterOutcome], list[tuple[int, int, int]]]:
    """Count a ledger's messages by outcome; return its pages with messages that arrived, as `stretches` wants them."""
    outcomes: Counter[int] = Counter()
    arrived = []
    pages = LedgerPage.objects.filter(job_id=job_id).order_by("number")
    for written_ms, settled_ms, codes in pages.values_list("written_ms", "settled_ms", "outcomes").iterator():
        page_codes = bytes(codes)
        outcomes.update(page_codes)
        sent = page_codes.count(LetterOutcome.SENT)
        if settled_ms is not None and sent:
            arrived.append((written_ms, settled_ms, sent))
    return Counter({LetterOutcome(code): count for code, count in outcomes.items()}), arrived


def _expected(replay: Replay, dry_run: DryRunSummary | None) -> int | None:
    """Return how many messages a replay will take: of chosen ones only a dry run that read them all knows."""
    if replay.spec.select.all:
        total = replay.job.counts.get("total", replay.job.progress.get("total"))
        return total if isinstance(total, int) else None
    return dry_run.go + dry_run.stay if dry_run is not None and dry_run.read_all else None


def first_steps(dry_run: DryRunSummary | None, target: str) -> tuple[ReplayStep, ...]:
    """Return the steps that the form shows before a job starts. `target` is the kind of target."""
    summary = dry_run.says(target) if dry_run else "preview the result"
    steps = (
        ReplayStep("Select", "messages and target", "is-done" if dry_run else "is-now"),
        ReplayStep("Dry run", summary, "is-now" if dry_run else "is-todo"),
    )
    if target in {"inbox", "nowhere"}:
        return (*steps, ReplayStep(verb_for(target).capitalize(), "after you confirm", "is-todo"))
    return (
        *steps,
        ReplayStep("Test batch", "optional", "is-todo"),
        ReplayStep("Replay", "remaining messages", "is-todo"),
        ReplayStep("Resolve", "messages in doubt", "is-todo"),
    )


def _steps(replay: Replay, progress: Progress, dry_run: DryRunSummary | None) -> Iterable[ReplayStep]:
    """Yield a job's steps. Deleting and archiving leave out the steps that don't apply to them."""
    job, spec = replay.job, replay.spec
    live, sends = job.is_live, spec.target.publishes
    selected = "all messages" if spec.select.all else "matching messages"
    if progress.expected is not None:
        selected = counted(progress.expected)
    yield ReplayStep("Select", selected, "is-done", "page.step.1")
    summary = dry_run.says(spec.target.kind) if dry_run else "skipped"
    yield ReplayStep("Dry run", summary, "is-done" if dry_run else "is-todo", "page.step.2")
    testing = bool(spec.canary) and not job.confirmed
    if testing:
        says = f"{formats.count(progress.confirmed)} of {formats.count(spec.canary)} confirmed"
        yield ReplayStep("Test batch", says, "is-now" if live else "is-todo", "page.step.3")
    elif spec.canary:
        yield ReplayStep("Test batch", f"{formats.count(spec.canary)} sent", "is-done", "page.step.3")
    elif sends:
        yield ReplayStep("Test batch", "skipped", "is-todo", "page.step.3")
    ended = not live and not (testing and job.state == JobState.CANCELLED)
    says = "ended" if ended else "not started" if testing else f"{formats.count(progress.taken)} processed"
    if progress.expected is not None and not testing:
        says = f"{formats.count(progress.taken)} of {formats.count(progress.expected)}"
    css = "is-now" if live and not testing else "is-done" if job.state == JobState.DONE else "is-todo"
    yield ReplayStep("Replay" if sends else verb_for(spec.target.kind).capitalize(), says, css, "page.step.4")
    if sends or progress.in_doubt:
        doubts = f"{formats.count(progress.in_doubt)} in doubt" if progress.in_doubt else "nothing in doubt"
        css = "is-todo" if live else "is-now" if progress.in_doubt else "is-done"
        yield ReplayStep("Resolve", doubts, css, "page.step.5")


def _cells(replay: Replay, progress: Progress, steps: Iterable[ReplayStep]) -> Cells:
    share = progress.share
    counts = {
        "confirmed": progress.confirmed,
        "in_doubt": progress.in_doubt,
        "not_delivered": progress.not_delivered,
        "held": progress.held,
        "came_back": replay.count("came_back"),
    }
    cells = {f"page.{name}": Cell(text=formats.count(count), zero=not count) for name, count in counts.items()}
    if replay.count("sent") and "came_back" not in replay.job.counts:
        cells["page.came_back"] = Cell(text="—", unknown="Counted the next time someone peeks at the queue.")
    waiting = progress.waiting
    cells["page.waiting"] = (
        Cell(text="—", unknown="The number of matching messages is unknown until they are read.")
        if waiting is None
        else Cell(text=formats.count(waiting), zero=not waiting)
    )
    cells["page.share"] = Cell(text="" if share is None else formats.percent(share))
    cells["page.says"] = Cell(text=progress.says())
    cells["page.stays"] = Cell(text=remainder(replay, progress))
    cells |= {step.key: Cell(text=step.says) for step in steps}
    return cells
