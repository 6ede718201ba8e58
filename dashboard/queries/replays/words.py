"""What a replay's page says in sentences: its story, what stopping leaves, what its counts mean. Pure."""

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
    JobState.WAITING: ("Waits for you", "stopped", "warning"),
    JobState.PAUSED: ("Paused", "paused", "idle"),
    JobState.DONE: ("Done", "ok", "ok"),
    JobState.FAILED: ("Failed", "critical", "critical"),
    JobState.CANCELLED: ("Cancelled", "idle", "idle"),
}
# Words, icons and tones of what became of a letter.
OUTCOMES = {
    LetterOutcome.INTENT: ("Being sent", "running", "notice"),
    LetterOutcome.SENT: ("Confirmed", "ok", "ok"),
    LetterOutcome.DOUBT: ("In doubt", "doubt", "warning"),
    LetterOutcome.UNROUTABLE: ("Returned", "critical", "critical"),
    LetterOutcome.REFUSED: ("Refused", "critical", "critical"),
    LetterOutcome.HELD: ("Held back", "paused", "idle"),
    LetterOutcome.ARRIVED: ("Counted as arrived", "ok", "ok"),
    LetterOutcome.SENT_AGAIN: ("Sent again", "ok", "ok"),
    LetterOutcome.DELETED: ("Deleted", "idle", "idle"),
    LetterOutcome.MISSING: ("No longer in its queue", "idle", "idle"),
    LetterOutcome.FOUND: ("Found at its target", "ok", "ok"),
    LetterOutcome.STORED: ("In doubt, in the inbox", "doubt", "warning"),
    LetterOutcome.SENT_BEFORE: ("Had left before", "ok", "idle"),
}
_TO = {
    "own_queue": "Each letter goes back to the queue in which it died",
    "origin": "Each letter goes to the exchange and key that it was first published with",
    "queue": "All letters go to one queue",
    "exchange": "All letters go to one exchange",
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
        return "Pausing" if job.asked == "pause" else "Cancelling", "running", "notice"
    return STATES[JobState(job.state)]


def story(replay: Replay, now_ms: int) -> str:
    """Say who started it and when, how long it ran, and where letters go."""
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
        return f"{begun}. Its letters are deleted from {queue}."
    if kind == "inbox":
        return f"{begun}. Its letters go from {queue} to the inbox, where Warren keeps them."
    source = "the inbox" if replay.spec.inbox else "the dead-letter queue"
    return f"{begun}. {_TO[kind]}. It is removed from {source} after the broker confirms it."


def remainder(replay: Replay, progress: Progress) -> str:
    """Say what cancelling it leaves, or what it left."""
    place = "the inbox" if replay.spec.inbox else formats.isolated(replay.spec.queue)
    stays = progress.in_doubt + progress.not_delivered + progress.held
    if replay.job.is_live:
        waiting = progress.waiting
        left = "the letters that were not sent" if waiting is None else counted(waiting + stays)
        return f"Cancelling leaves {left} in {place}. What is confirmed stays confirmed."
    left = replay.job.counts.get("left")
    if not isinstance(left, int):
        return ""
    archives = replay.spec.target.kind == "inbox"
    stored = replay.job.progress.get("at_limit", 0) if archives else replay.count("to_inbox")
    more = f" {counted(stored)} went to the inbox: returning them would have destroyed them." if stored else ""
    held = describe_held(replay.count("held_by_consumers"))
    return f"{counted(left)} {'remains' if left == 1 else 'remain'} in {place}.{more} {held}".strip()


def tiles(progress: Progress, came_back: int, *, archives: bool = False) -> list[Tile]:
    """Return the counts in their order. `archives`: letters are not deleted, but kept in the inbox."""
    refused, returned = progress.outcomes[LetterOutcome.REFUSED], progress.outcomes[LetterOutcome.UNROUTABLE]
    arrived = progress.outcomes[LetterOutcome.ARRIVED]
    why = "no queue for the key, or refused"
    if refused and returned:
        why = f"{formats.count(returned)} without a queue, {formats.count(refused)} refused"
    elif refused:
        why = "refused by the broker"
    elif returned:
        why = "no queue for the key"
    why += ": still in the source"
    doubt = f"; {formats.count(arrived)} counted as arrived" if arrived else ""
    done = Tile("page.confirmed", "Confirmed", "ok", "ok", "published, confirmed, then removed from the source")
    if progress.outcomes[LetterOutcome.DELETED]:
        word = "In the inbox" if archives else "Deleted"
        done = Tile("page.confirmed", word, "ok", "ok", "removed from the source")
    return [
        done,
        _tile("page.in_doubt", "In doubt", "doubt", "warning", f"sent, not confirmed{doubt}", progress.in_doubt),
        _tile("page.not_delivered", "Not delivered", "critical", "critical", why, refused + returned),
        Tile("page.held", "Held back", "paused", "idle", "not sent; the ledger says why"),
        _tile("page.came_back", "Came back", "dead", "notice", "died again after the replay", came_back),
        Tile("page.waiting", "Waiting", "queued", "idle", "untouched in the source"),
    ]


def _tile(key: str, word: str, icon: str, tone: str, hint: str, count: int) -> Tile:
    """Return a count that has a colour only where there is something to see."""
    return Tile(key, word, icon, tone if count else "idle", hint)
