"""The text of a replay's page: its summary, what canceling leaves behind, and what its counts mean. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.jobs.models import JobState
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.unacked import describe_held
from dashboard import formats
from dashboard.queries.replays.dry_run import counted
from dashboard.queries.replays.progress import Progress
from dashboard.queries.replays.visible_replays import Replay

# Words, icons and tones of the states.
STATES = {
    JobState.QUEUED: ("Queued", "queued", "idle"),
    JobState.RUNNING: ("Running", "running", "notice"),
    JobState.WAITING: ("Needs confirmation", "stopped", "warning"),
    JobState.PAUSED: ("Paused", "paused", "idle"),
    JobState.DONE: ("Done", "ok", "ok"),
    JobState.FAILED: ("Failed", "critical", "critical"),
    JobState.CANCELLED: ("Canceled", "idle", "idle"),
}
# Words, icons and tones of what became of a message.
OUTCOMES = {
    LetterOutcome.INTENT: ("Sending", "running", "notice"),
    LetterOutcome.SENT: ("Confirmed", "ok", "ok"),
    LetterOutcome.DOUBT: ("In doubt", "doubt", "warning"),
    LetterOutcome.UNROUTABLE: ("Unroutable", "critical", "critical"),
    LetterOutcome.REFUSED: ("Rejected", "critical", "critical"),
    LetterOutcome.HELD: ("Held back", "paused", "idle"),
    LetterOutcome.ARRIVED: ("Marked as delivered", "ok", "ok"),
    LetterOutcome.SENT_AGAIN: ("Sent again", "ok", "ok"),
    LetterOutcome.DELETED: ("Deleted", "idle", "idle"),
    LetterOutcome.MISSING: ("No longer in its queue", "idle", "idle"),
    LetterOutcome.FOUND: ("Found at the target", "ok", "ok"),
    LetterOutcome.STORED: ("In doubt, archived", "doubt", "warning"),
    LetterOutcome.SENT_BEFORE: ("Handled earlier", "ok", "idle"),
}
_TO = {
    "own_queue": "Messages are replayed to their source queue",
    "origin": "Messages are replayed to their original exchange and routing key",
    "queue": "Messages are sent to one queue",
    "exchange": "Messages are sent to one exchange",
}


@dataclass(frozen=True, slots=True)
class Tile:
    """One of the counts. `key` is that of its cell."""

    key: str
    word: str
    icon: str
    tone: str
    hint: str


def state_words(replay: Replay) -> tuple[str, str, str]:
    """Return a replay's state: word, icon and tone."""
    job = replay.job
    if job.state == JobState.RUNNING and job.asked:
        return "Pausing" if job.asked == "pause" else "Canceling", "running", "notice"
    return STATES[JobState(job.state)]


def story(replay: Replay, now_ms: int) -> str:
    """Say who started it and when, how long it ran, and where messages go."""
    job = replay.job
    by_whom = f" by {job.by_whom}" if job.by_whom else ""
    begun = f"Started{by_whom} at {formats.clock(job.created_ms, now_ms=now_ms)}"
    if job.ended_ms is not None and job.started_ms is not None:
        begun += f", ended after {formats.seconds((job.ended_ms - job.started_ms) / 1000)}"
    groups = replay.job.progress.get("groups")
    if groups:
        begun = f"{formats.isolated('; '.join(groups[:3]))}. {begun}"
    kind = replay.spec.target.kind
    queue = formats.isolated(replay.spec.queue)
    if kind == "nowhere":
        return f"{begun}. Messages are deleted from {queue}."
    if kind == "inbox":
        return f"{begun}. Messages are moved from {queue} to the archive."
    source = "the archive" if replay.spec.inbox else "the queue"
    return f"{begun}. {_TO[kind]}. Each message is removed from {source} after the broker confirms it."


def remainder(replay: Replay, progress: Progress) -> str:
    """Say what cancelling it leaves, or what it left."""
    place = "the archive" if replay.spec.inbox else formats.isolated(replay.spec.queue)
    stays = progress.in_doubt + progress.not_delivered + progress.held
    if replay.job.is_live:
        waiting = progress.waiting
        left = "the remaining messages" if waiting is None else counted(waiting + stays)
        return f"Canceling leaves {left} in {place}. Messages already processed are not affected."
    left = replay.job.counts.get("left")
    if not isinstance(left, int):
        return ""
    archives = replay.spec.target.kind == "inbox"
    stored = replay.job.progress.get("at_limit", 0) if archives else replay.count("to_inbox")
    more = f" Archived {counted(stored)} that requeuing would have destroyed." if stored else ""
    held = describe_held(replay.count("held_by_consumers"))
    return f"{counted(left)} {'remains' if left == 1 else 'remain'} in {place}.{more} {held}".strip()


def tiles(progress: Progress, came_back: int, target: str) -> list[Tile]:
    """Return the counts in display order. `target` is the kind of target."""
    remaining = Tile("page.waiting", "Remaining", "queued", "idle", "not processed yet")
    held = Tile("page.held", "Held back", "paused", "idle", "still in the source; see the ledger for the reason")
    if target in {"inbox", "nowhere"}:
        word = "Archived" if target == "inbox" else "Deleted"
        removed = Tile("page.confirmed", word, "ok", "ok", "removed from the source")
        in_doubt = _tile("page.in_doubt", "In doubt", "doubt", "warning", "needs your decision", progress.in_doubt)
        return [removed, in_doubt, held, remaining]
    refused, returned = progress.outcomes[LetterOutcome.REFUSED], progress.outcomes[LetterOutcome.UNROUTABLE]
    arrived = progress.outcomes[LetterOutcome.ARRIVED]
    why = "unroutable or rejected"
    if refused and returned:
        why = f"{formats.count(returned)} unroutable, {formats.count(refused)} rejected"
    elif refused:
        why = "rejected by the broker"
    elif returned:
        why = "unroutable"
    why += "; still in the source"
    doubt = f"; {formats.count(arrived)} marked as delivered" if arrived else ""
    return [
        Tile("page.confirmed", "Confirmed", "ok", "ok", "published, confirmed, then removed from the source"),
        _tile("page.in_doubt", "In doubt", "doubt", "warning", f"sent, not confirmed{doubt}", progress.in_doubt),
        _tile("page.not_delivered", "Not delivered", "critical", "critical", why, refused + returned),
        held,
        _tile("page.came_back", "Failed again", "dead", "notice", "dead-lettered again after the replay", came_back),
        remaining,
    ]


def _tile(key: str, word: str, icon: str, tone: str, hint: str, count: int) -> Tile:
    """Return a count that has a colour only where there is something to see."""
    return Tile(key, word, icon, tone if count else "idle", hint)
