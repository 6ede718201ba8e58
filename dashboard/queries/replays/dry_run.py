"""What a dry run said, short enough to be kept with its replay and shown on its page. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from brokers.messages.replay.dry_run import DryRun
from brokers.messages.unacked import describe_held
from dashboard import formats
from dashboard.queries.wording import number_of

# So many ways, keys and reasons are named; the rest is counted.
_NAMED = 6
_HEADERS_NAMED = 3


class Way(msgspec.Struct, frozen=True):
    """Messages that go through one exchange to the same queues. `more_keys`: keys that are not named."""

    exchange: str
    keys: tuple[str, ...]
    more_keys: int
    queues: tuple[str, ...]
    count: int

    @property
    def direct(self) -> str:
        """The queue to which messages are sent without any other exchange, else empty."""
        return self.queues[0] if not self.exchange and len(self.queues) == 1 else ""


class Stay(msgspec.Struct, frozen=True):
    """Messages that would stay, and why."""

    reason: str
    count: int


class Duplicates(msgspec.Struct, frozen=True):
    """Messages that a queue would get a second time."""

    queue: str
    count: int


@dataclass(frozen=True, slots=True)
class StartButton:
    """What the button that starts a replay says, empty if nothing can go, and the sentence before it."""

    button: str
    sentence: str


class DryRunSummary(msgspec.Struct, frozen=True):
    """A dry run at `at_ms`. `go` and `stay` count messages among the `examined`; `others` go ways that are not named.

    `died_in`: the first few source queues; `gone`: source queues that no longer exist.
    """

    at_ms: int
    total: int
    examined: int
    go: int
    stay: int
    why: str = ""
    ways: tuple[Way, ...] = ()
    others: int = 0
    stays: tuple[Stay, ...] = ()
    left_off: tuple[str, ...] = ()
    lost_if_rejected: str = ""
    full: tuple[str, ...] = ()
    duplicates: tuple[Duplicates, ...] = ()
    died_in: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    held_by_consumers: int = 0

    @property
    def held_note(self) -> str:
        """The note on messages that consumers hold, empty if there are none."""
        return describe_held(self.held_by_consumers)

    @property
    def read_all(self) -> bool:
        """Return whether every message in the queue was read."""
        return 0 < self.examined >= self.total or self.total == 0

    @property
    def headers(self) -> str:
        """Name some of the headers that are not sent again."""
        named, more = self.left_off[:_HEADERS_NAMED], len(self.left_off) - _HEADERS_NAMED
        if more <= 0:
            return ", ".join(named)
        return f"{', '.join(named)} and {more} more header{'' if more == 1 else 's'}"

    @property
    def queues(self) -> tuple[str, ...]:
        """The queues that messages reach, as far as they are named."""
        return tuple(dict.fromkeys(queue for way in self.ways for queue in way.queues))

    def without_places(self) -> DryRunSummary:
        """Return it for somebody who may not see where the messages go: the counts alone."""
        stays = tuple(Stay("", stay.count) for stay in self.stays)
        return DryRunSummary(
            self.at_ms,
            self.total,
            self.examined,
            self.go,
            self.stay,
            stays=stays,
            left_off=self.left_off,
            held_by_consumers=self.held_by_consumers,
        )

    def plan(
        self, *, dead: bool, first: int | None, canary: int, ticked: int | None = None, away: str = ""
    ) -> StartButton:
        """Describe what starting the job would do, as far as the dry run can tell.

        `dead`: the source is a dead-letter queue. `away`: `inbox` archives the messages, `nowhere` deletes them.
        `ticked`: how many messages were selected one by one; 0 if they are selected by a filter, None for all.
        """
        most = min(self.total, first or self.total, ticked or self.total)
        # The unread part of the queue may contain more matches.
        exact = self.examined >= (most if ticked is None else self.total) or self.go + self.stay >= most
        most = self.go if exact else most
        amount = counted(most) if exact else f"up to {counted(most)}"
        if not most:
            return StartButton("", f"There are no messages to {verb_for(away)}.")
        if away == "nowhere":
            return StartButton(f"Delete {amount}", "You cannot undo this.")
        if away:
            sentence = "The messages leave the queue. You can replay, put back or delete them from the archive later."
            return StartButton(f"Archive {amount}", sentence)
        if canary and canary < most:
            sentence = f"Sends {formats.count(canary)} of {amount} first. The rest are sent after you confirm."
            return StartButton(f"Send test batch of {formats.count(canary)}", sentence)
        sentence = "Each message leaves its queue only after the broker has confirmed it."
        return StartButton(f"{'Replay' if dead else 'Move'} {amount}", sentence)

    def says(self, target: str = "") -> str:
        """Summarize the result: `4,790 to send, 22 skipped`."""
        if not self.examined:
            return "no messages" if not self.total else "not read"
        skipped = f", {formats.count(self.stay)} skipped" if self.stay else ""
        return f"{formats.count(self.go)} to {verb_for(target)}{skipped}"


def summarize(dry_run: DryRun, at_ms: int, *, first: int | None = None) -> DryRunSummary:
    """Sum up a dry run. `first`: no others than so many messages at the head of the queue are wanted."""
    together: defaultdict[tuple[str, tuple[str, ...]], dict[str, int]] = defaultdict(dict)
    for way in dry_run.go:
        together[way.exchange, way.queues][way.routing_key] = way.count
    ways = [
        Way(exchange, tuple(keys)[:_NAMED], max(0, len(keys) - _NAMED), queues, sum(keys.values()))
        for (exchange, queues), keys in together.items()
    ]
    ways.sort(key=lambda way: -way.count)
    stays = [Stay(stay.reason, stay.count) for stay in dry_run.stay]
    stay = sum(entry.count for entry in stays)
    return DryRunSummary(
        at_ms=at_ms,
        total=dry_run.total if first is None else min(first, dry_run.total),
        examined=dry_run.examined,
        go=max(0, dry_run.chosen - stay),
        stay=stay,
        why=dry_run.why,
        ways=tuple(ways[:_NAMED]),
        others=sum(way.count for way in ways[_NAMED:]),
        stays=tuple(stays[:_NAMED]),
        left_off=dry_run.left_off,
        lost_if_rejected=dry_run.lost_if_rejected,
        full=dry_run.full,
        duplicates=tuple(Duplicates(duplicate.queue, duplicate.count) for duplicate in dry_run.duplicates[:_NAMED]),
        died_in=dry_run.died_in[:_NAMED],
        gone=dry_run.gone[:_NAMED],
        held_by_consumers=dry_run.held_by_consumers,
    )


def verb_for(target: str) -> str:
    """Return what a job with this kind of target does with its messages."""
    return {"nowhere": "delete", "inbox": "archive"}.get(target, "send")


def counted(count: int) -> str:
    """Return `1 message` or `12,000 messages`."""
    return number_of(count, "message")


def stored_summary(progress: Mapping[str, Any]) -> DryRunSummary | None:
    """Read the dry run that was kept with a job, None if there was none."""
    stored = progress.get("dry_run")
    return None if stored is None else msgspec.convert(stored, DryRunSummary)
