"""Builds the live values of a replay's progress bar."""

from brokers.core.text import formats
from brokers.messages.ledger.state import load_state
from dashboard.core.cells import Cell, Cells
from dashboard.messages.queries.replays.dry_run import DryRunSummary
from dashboard.messages.queries.replays.progress import ReplayProgress
from dashboard.messages.queries.replays.visible_replays import Replay
from dashboard.messages.queries.replays.words import describe_remaining_messages


def get_expected_message_count(replay: Replay, dry_run: DryRunSummary | None) -> int | None:
    """Return None if unknown. With a filter, the number is known only after a dry run has read the whole queue."""
    if count := replay.spec.selected_count:
        return count
    if replay.spec.select.selects_all:
        total = replay.job.counts.get("total", load_state(replay.job.progress).total)
        return total if isinstance(total, int) else None
    return dry_run.go + dry_run.stay if dry_run is not None and dry_run.has_read_all_messages else None


def build_live_progress_values(replay: Replay, progress: ReplayProgress) -> Cells:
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
    return cells
