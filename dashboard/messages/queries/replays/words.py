"""Builds the text on a replay's page, such as the summary and the labels of the message counts."""

from dataclasses import dataclass

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.jobs.models import JobState
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import load_state
from brokers.messages.reading.queues.unacked import describe_unacked_messages
from dashboard.messages.queries.group_titles import find_group_title
from dashboard.messages.queries.replays.progress import ReplayProgress
from dashboard.messages.queries.replays.visible_replays import Replay

# The label, icon and color of each job state.
STATES = {
    JobState.QUEUED: ("Queued", "queued", "idle"),
    JobState.RUNNING: ("Running", "running", "notice"),
    JobState.WAITING: ("Needs confirmation", "stopped", "warning"),
    JobState.PAUSED: ("Paused", "paused", "idle"),
}
# The label, icon and color of each message outcome.
OUTCOMES = {
    MessageOutcome.INTENT: ("Sending", "running", "notice"),
    MessageOutcome.SENT: ("Sent", "ok", "idle"),
    MessageOutcome.DOUBT: ("In doubt", "doubt", "warning"),
    MessageOutcome.UNROUTABLE: ("Unroutable", "critical", "critical"),
    MessageOutcome.REFUSED: ("Rejected", "critical", "critical"),
    MessageOutcome.HELD: ("Held back", "paused", "idle"),
    MessageOutcome.ARRIVED: ("Marked as delivered", "ok", "ok"),
    MessageOutcome.SENT_AGAIN: ("Sent again", "ok", "ok"),
    MessageOutcome.DELETED: ("Deleted", "idle", "idle"),
    MessageOutcome.MISSING: ("No longer in its queue", "idle", "idle"),
    MessageOutcome.FOUND: ("Found at the target", "ok", "ok"),
    MessageOutcome.STORED: ("In doubt, archived", "doubt", "warning"),
    MessageOutcome.SENT_BEFORE: ("Handled earlier", "ok", "idle"),
}


@dataclass(frozen=True, slots=True)
class Tile:
    """A tile that shows one of a replay's message counts. `key` identifies the count in live updates."""

    key: str
    word: str
    icon: str
    tone: str
    hint: str


def get_state_badge(replay: Replay) -> tuple[str, str, str]:
    """Return the label, icon and color of a replay's state, or of its result once it has ended."""
    job = replay.job
    if job.state == JobState.RUNNING and job.asked:
        return "Pausing" if job.asked == "pause" else "Canceling", "running", "notice"
    if not job.is_live:
        result = replay.result
        return result.headline, result.tone, result.tone
    return STATES[JobState(job.state)]


def describe_replay(replay: Replay, now_ms: int) -> str:
    """Describe who started a replay and when, how long it ran, and where its messages go."""
    job = replay.job
    by_whom = f" by {job.by_whom}" if job.by_whom else ""
    begun = f"Started{by_whom} at {formats.format_time_with_seconds(job.created_ms, now_ms=now_ms)}"
    if job.ended_ms is not None and job.started_ms is not None:
        begun += f", ended after {formats.format_elapsed_time((job.ended_ms - job.started_ms) / 1000)}"
    keys = replay.spec.select.group_keys[:3] if replay.may_peek else ()
    if titles := [
        title for key in keys if (title := find_group_title(job.broker_id, replay.spec.vhost, replay.spec.queue, key))
    ]:
        begun = f"{formats.isolate_bidi_text('; '.join(dict.fromkeys(titles)))}. {begun}"
    if not job.is_live:
        begun += ". The message was edited" if replay.spec.is_edited else ""
        return f"{begun}. The messages came from {_name_source(replay)}." if replay.spec.from_archive else f"{begun}."
    queue = _name_source(replay)
    if replay.spec.is_put_back:
        return f"{begun}. Messages are put back from {queue}."
    if replay.spec.deletes:
        return f"{begun}. Messages are deleted from {queue}."
    if replay.spec.archives:
        return f"{begun}. Messages are moved from {queue} to the archive."
    source = f"the {replay.spec.source_name}"
    if replay.spec.is_edited:
        return f"{begun}. The original is removed from {source} after the broker confirms the edited message."
    return f"{begun}. Each message is removed from {source} after the broker confirms it."


def _name_source(replay: Replay) -> str:
    spec = replay.spec
    if spec.undo_of is not None:
        return f"the archived originals of job {spec.undo_of}"
    return "the archive" if spec.from_archive else formats.isolate_bidi_text(spec.queue)


def describe_remaining_messages(replay: Replay, progress: ReplayProgress) -> str:
    """Describe how many messages a replay left in its source queue, or would leave if it were canceled now."""
    place = _name_source(replay)
    stays = progress.uncertain_delivery_count + progress.undelivered_count + progress.skipped_count
    if replay.job.is_live:
        waiting = progress.remaining_count
        left = "the remaining messages" if waiting is None else format_quantity(waiting + stays, "message")
        return f"Canceling leaves {left} in {place}."
    left = replay.job.counts.get("left")
    if not isinstance(left, int):
        return ""
    archives = replay.spec.archives
    stored = load_state(replay.job.progress).archived_at_limit if archives else replay.get_message_count("to_inbox")
    more = f" Archived {format_quantity(stored, 'message')} that requeuing would have destroyed." if stored else ""
    held = describe_unacked_messages(replay.get_message_count("held_by_consumers"))
    remained = (
        f"{format_quantity(left, 'message')} remained in {place} when the {replay.spec.noun} ended." if left else ""
    )
    return f"{remained}{more} {held}".strip()


def build_count_tiles(progress: ReplayProgress, spec: Spec) -> list[Tile]:
    """Return the tiles for a job's message counts, in display order. The page leaves out those that are zero."""
    if spec.target:
        done = Tile("page.confirmed", spec.result_label, "ok", "idle", "confirmed by RabbitMQ")
        doubt = "sent, not confirmed"
        if arrived := progress.outcomes[MessageOutcome.ARRIVED]:
            doubt += f"; {formats.format_count(arrived)} marked as delivered"
    else:
        detail = "returned to the archive" if spec.is_put_back else "removed from the source"
        done = Tile("page.confirmed", spec.result_label, "ok", "ok", detail)
        doubt = "needs your decision"
    refused = progress.outcomes[MessageOutcome.REFUSED]
    returned = progress.outcomes[MessageOutcome.UNROUTABLE]
    why = "rejected by the broker" if refused else "unroutable"
    if refused and returned:
        why = f"{formats.format_count(returned)} unroutable, {formats.format_count(refused)} rejected"
    return [
        done,
        Tile("page.in_doubt", "In doubt", "doubt", "warning", doubt),
        Tile("page.not_delivered", "Not delivered", "critical", "critical", f"{why}; still in the source"),
        Tile("page.held", "Held back", "paused", "idle", "still in the source; the message list has the reason"),
        Tile("page.came_back", "Failed again", "dead", "critical", "dead-lettered again after the replay"),
        Tile("page.waiting", "Remaining", "queued", "idle", "still in the source"),
    ]
