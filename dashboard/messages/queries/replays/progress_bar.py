"""Builds the steps and live values of a replay's progress bar."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.messages.replay.state import load_state
from dashboard.core.cells import Cell, Cells
from dashboard.messages.queries.replays.dry_run import DryRunSummary, get_action_verb
from dashboard.messages.queries.replays.progress import ReplayProgress
from dashboard.messages.queries.replays.visible_replays import Replay
from dashboard.messages.queries.replays.words import describe_remaining_messages


@dataclass(frozen=True, slots=True)
class ReplayStep:
    """A step in a replay's progress bar.

    `css` is the step's CSS class: "is-done", "is-now" or "is-todo". `key` identifies the step's text in live updates.
    """

    name: str
    says: str
    css: str
    key: str = ""


def get_expected_message_count(replay: Replay, dry_run: DryRunSummary | None) -> int | None:
    """Return how many messages the replay will process, or None if unknown.

    If the replay selects messages with a filter, the number is known only after a dry run has read the whole queue.
    """
    if count := replay.spec.select.count:
        return min(count, replay.spec.first or count)
    if replay.spec.select.selects_all:
        total = replay.job.counts.get("total", load_state(replay.job.progress).total)
        return total if isinstance(total, int) else None
    return dry_run.go + dry_run.stay if dry_run is not None and dry_run.has_read_all_messages else None


def build_progress_steps_for_job(
    replay: Replay, progress: ReplayProgress, dry_run: DryRunSummary | None
) -> Iterable[ReplayStep]:
    """Yield the steps of a running job's progress bar, such as "Select", "Dry run" and "Replay"."""
    job, spec = replay.job, replay.spec
    sends = spec.target.is_for_consumers
    selected = "all messages" if spec.select.selects_all else "matching messages"
    if progress.expected is not None:
        selected = format_quantity(progress.expected, "message")
    elif spec.first:
        selected = f"up to {format_quantity(spec.first, 'message')}"
    yield ReplayStep("Select", selected, "is-done", "page.step.1")
    summary = dry_run.describe_result(spec.target.kind) if dry_run else "skipped"
    yield ReplayStep("Dry run", summary, "is-done" if dry_run else "is-todo", "page.step.2")
    testing = bool(spec.canary) and not job.confirmed
    if testing:
        says = f"{formats.format_count(progress.confirmed_count)} of {formats.format_count(spec.canary)} confirmed"
        yield ReplayStep("Test batch", says, "is-now", "page.step.3")
    elif spec.canary:
        yield ReplayStep("Test batch", f"{formats.format_count(spec.canary)} sent", "is-done", "page.step.3")
    elif sends:
        yield ReplayStep("Test batch", "skipped", "is-todo", "page.step.3")
    says = "not started" if testing else f"{formats.format_count(progress.processed_count)} so far"
    if progress.expected is not None and not testing:
        says = f"{formats.format_count(progress.processed_count)} of {formats.format_count(progress.expected)}"
    css = "is-todo" if testing else "is-now"
    verb = "Put back" if spec.target.is_put_back else get_action_verb(spec.target.kind).capitalize()
    yield ReplayStep("Replay" if sends else verb, says, css, "page.step.4")
    if sends:
        yield ReplayStep("Watch", "for new failures", "is-todo", "page.step.5")


def build_live_progress_values(replay: Replay, progress: ReplayProgress, steps: Iterable[ReplayStep]) -> Cells:
    share = progress.completed_fraction
    counts = {
        "confirmed": progress.confirmed_count,
        "in_doubt": progress.uncertain_delivery_count,
        "not_delivered": progress.undelivered_count,
        "held": progress.skipped_count,
        "came_back": replay.get_message_count("came_back"),
    }
    cells = {f"page.{name}": Cell(text=formats.format_count(count), zero=not count) for name, count in counts.items()}
    waiting = progress.remaining_count
    cells["page.waiting"] = (
        Cell(text="—", unknown="The number of matching messages is unknown until they are read.")
        if waiting is None
        else Cell(text=formats.format_count(waiting), zero=not waiting)
    )
    cells["page.headline"] = Cell(text=replay.result.headline)
    cells["page.detail"] = Cell(text=replay.result.detail)
    cells["page.share"] = Cell(text="" if share is None else formats.format_percent(share))
    cells["page.says"] = Cell(text=progress.describe_progress())
    cells["page.stays"] = Cell(text=describe_remaining_messages(replay, progress))
    cells |= {step.key: Cell(text=step.says) for step in steps}
    return cells
