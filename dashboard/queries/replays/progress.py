"""How far a replay is: its messages by what became of them, how many are still to come, and how fast they go. Pure."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from brokers.jobs.models import LIVE, JobState
from brokers.messages.replay.ledger import LetterOutcome
from dashboard import formats
from dashboard.queries.replays.dry_run import counted

# The pace is that of the last seconds in which the replay sent.
_PACE_MS = 10_000
# A replay that settles no page for longer waits for somebody, or its pace is limited.
_BREAK_MS = 2000
# A chart of the whole run has so many steps.
STEPS = 60


@dataclass(frozen=True, slots=True)
class Stretch:
    """Messages that were confirmed together, and the time that they took. Unix milliseconds."""

    begin_ms: float
    end_ms: float
    letters: int


@dataclass(frozen=True, slots=True)
class Progress:
    """A replay's messages. `expected` is how many it will take, None if only reading them tells."""

    state: str
    outcomes: Counter[LetterOutcome]
    expected: int | None
    pace: float = 0.0

    @property
    def confirmed(self) -> int:
        """Messages that arrived, or were deleted as asked."""
        done = LetterOutcome.SENT, LetterOutcome.SENT_AGAIN, LetterOutcome.FOUND, LetterOutcome.DELETED
        return sum(self.outcomes[outcome] for outcome in done)

    @property
    def in_doubt(self) -> int:
        """Messages that a user has to decide on."""
        return self.outcomes[LetterOutcome.DOUBT]

    @property
    def not_delivered(self) -> int:
        """Messages that no queue took, or that the broker refused."""
        return self.outcomes[LetterOutcome.UNROUTABLE] + self.outcomes[LetterOutcome.REFUSED]

    @property
    def held(self) -> int:
        """Messages that were not sent."""
        return self.outcomes[LetterOutcome.HELD]

    @property
    def taken(self) -> int:
        """Messages that have an outcome."""
        return self.outcomes.total() - self.outcomes[LetterOutcome.INTENT]

    @property
    def waiting(self) -> int | None:
        """Messages that have none yet, None if nobody knows how many there are.

        What a replay that is done has not met was taken out of the queue by others, or has expired.
        """
        if self.state == JobState.DONE:
            return 0
        return None if self.expected is None else max(0, self.expected - self.taken)

    @property
    def share(self) -> float | None:
        """How much is done, 0 to 1."""
        if self.state == JobState.DONE:
            return 1.0
        if self.expected is None:
            return None
        return min(1.0, self.taken / self.expected) if self.expected else 0.0

    def parts(self) -> list[tuple[str, float, float]]:
        """Return the bar: for each part its colour, where it begins and how long it is, in percent."""
        total = max(self.expected or 0, self.taken, 1)
        segments, begin = [], 0.0
        counts = (
            ("ok", self.confirmed),
            ("warning", self.in_doubt),
            ("critical", self.not_delivered),
            ("soft", self.held),
        )
        for tone, count in counts:
            if count:
                # What there is shows, however little it is.
                width = min(100.0 - begin, max(0.3, count / total * 100))
                segments.append((tone, round(begin, 2), round(width, 2)))
                begin += width
        return segments

    def says(self) -> str:
        """Say how many messages are done, and how long the rest takes."""
        if self.expected is None:
            sentence = f"{counted(self.taken)} so far" if self.state in LIVE else counted(self.taken)
        else:
            sentence = f"{formats.count(self.taken)} of {counted(self.expected)}"
        if self.state != JobState.RUNNING or self.pace <= 0:
            return sentence
        pace = f"{formats.rate(self.pace)}/s"
        if self.waiting:
            return f"{sentence}, {formats.duration(self.waiting / self.pace + 1)} left at {pace}"
        return f"{sentence}, {pace}"


def stretches(pages: Sequence[tuple[int, int, int]], limit: float | None) -> list[Stretch]:
    """Return when the messages of each page were sent, oldest first.

    `pages` has when each was written and settled, and how many of its messages arrived. A page took the time since the
    one before it. With a limit, in messages a second, the time in which so many may be sent: a replay that had to wait
    for its broker sends what it may in one go.
    """
    newest_first: list[Stretch] = []
    later_ms = math.inf
    for index in range(len(pages) - 1, -1, -1):
        written_ms, settled_ms, letters = pages[index]
        before_ms = pages[index - 1][1] if index else -math.inf
        end_ms = max(min(settled_ms, later_ms), settled_ms - _BREAK_MS)
        begin_ms = min(end_ms, before_ms if written_ms - before_ms < _BREAK_MS else written_ms)
        if limit:
            begin_ms = min(begin_ms, end_ms - letters * 1000 / limit)
        newest_first.append(Stretch(begin_ms, end_ms, letters))
        later_ms = begin_ms
    return newest_first[::-1]


def pace(sent: Sequence[Stretch], now_ms: int) -> float:
    """Return how many messages a second were confirmed lately: since the last break, if there was one."""
    if not sent:
        return 0.0
    end_ms = begin_ms = sent[-1].end_ms
    letters = 0
    for stretch in reversed(sent):
        if end_ms - begin_ms >= _PACE_MS or begin_ms - stretch.end_ms >= _BREAK_MS:
            break
        begin_ms, letters = min(begin_ms, stretch.begin_ms), letters + stretch.letters
    took_ms = max(1000, end_ms - begin_ms)
    return letters * 1000 / took_ms if now_ms - end_ms < max(_PACE_MS, 2 * took_ms) else 0.0


def paces(sent: Sequence[Stretch], start_ms: int, end_ms: int, *, ended: bool) -> list[float]:
    """Return messages a second over a span, in steps of one length, a second at least.

    The last step of a replay that runs is left out until it is over.
    """
    step_ms = max(1000, -(-(end_ms - start_ms) // STEPS))
    steps = (end_ms - start_ms) / step_ms
    counted = [0.0] * max(1, math.ceil(steps) if ended else int(steps))
    for stretch in sent:
        begin, end = ((at_ms - start_ms) / step_ms for at_ms in (stretch.begin_ms, stretch.end_ms))
        for place in range(max(0, int(begin)), min(len(counted), int(end) + 1)):
            share = (min(end, place + 1) - max(begin, place)) / (end - begin) if end > begin else 1.0
            counted[place] += stretch.letters * share
    return [count * 1000 / step_ms for count in counted]
