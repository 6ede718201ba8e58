"""Counts where a round's messages ended up, and compares that with Warren's report."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

# Ledger outcomes that claim a delivery. A round deletes a message only to mark it as delivered.
_ARRIVED = {"sent", "arrived", "sent_again", "deleted"}


@dataclass(frozen=True)
class PublishedMessage:
    """A published message. If it has no message ID, its size identifies it in the ledger."""

    name: str
    message_id: str | None
    size: int
    # Identical messages share a name.
    copies: int = 1


@dataclass(frozen=True)
class FoundCounts:
    """Counts by message name in the target, the dead-letter queue, the archive and the expired queue."""

    target: Counter[str]
    source: Counter[str]
    archive: Counter[str]
    expired: Counter[str]


@dataclass(frozen=True)
class ReportedOutcomes:
    """Warren's report on one queue's messages, across all of its replays."""

    # Message name → count of each outcome in the ledgers.
    outcomes: Mapping[str, Counter[str]]
    # Messages that were gone when a replay reached them.
    missing: int
    # Messages that the replays were supposed to process.
    total: int


@dataclass
class Verdict:
    """Message totals, and the names of messages that were lost, duplicated or dropped by the broker."""

    made: int = 0
    target: int = 0
    source: int = 0
    archive: int = 0
    expired: int = 0
    in_doubt: int = 0
    recommendations: int = 0
    lost: list[str] = field(default_factory=list)
    doubled: list[str] = field(default_factory=list)
    listed: list[str] = field(default_factory=list)
    # Dead-lettering has no confirms, so a killed broker may drop some messages.
    forgotten: list[str] = field(default_factory=list)
    # How many messages Warren reports as missing, and how many dropped messages it doesn't report.
    missing: int = 0
    unsaid: int = 0

    def __add__(self, other: Verdict) -> Verdict:
        return Verdict(**{name: getattr(self, name) + getattr(other, name) for name in self.__dataclass_fields__})

    @property
    def right(self) -> bool:
        """Whether no message was silently lost or duplicated."""
        return not (self.lost or self.doubled or self.unsaid)


def count_outcomes(
    messages: Iterable[PublishedMessage], ledger: Iterable[Mapping[str, str]]
) -> dict[str, Counter[str]]:
    """Count the ledger's CSV rows by message and outcome. Raises KeyError for an unknown message."""
    names = {one.message_id or one.size: one.name for one in messages}
    found: dict[str, Counter[str]] = defaultdict(Counter)
    for line in ledger:
        found[names[line["message_id"] or int(line["size"])]][line["outcome"]] += 1
    return found


def reconcile_messages(
    messages: Iterable[PublishedMessage], places: FoundCounts, said: ReportedOutcomes, *, broker_killed: bool
) -> Verdict:
    """Account for every message of one dead-letter queue."""
    verdict = Verdict(missing=said.missing)
    for one in messages:
        target, kept = places.target[one.name], places.source[one.name] + places.archive[one.name]
        told = said.outcomes.get(one.name, Counter())
        verdict.made += one.copies
        verdict.target += target
        verdict.source += places.source[one.name]
        verdict.archive += places.archive[one.name]
        verdict.expired += places.expired[one.name]
        verdict.in_doubt += min(one.copies, told["in_doubt"])
        absent = one.copies - target - kept - places.expired[one.name]
        double = target + kept - one.copies if target else 0
        if absent > 0:
            # The broker confirmed every message reported as delivered, so a kill doesn't excuse its loss.
            arrived = sum(told[outcome] for outcome in _ARRIVED)
            lost = min(absent, max(0, arrived - target)) if broker_killed else absent
            verdict.lost += [one.name] * lost
            verdict.forgotten += [one.name] * (absent - lost)
        elif double > 0:
            listed = min(double, told["in_doubt"])
            verdict.doubled += [one.name] * (double - listed)
            verdict.listed += [one.name] * listed
    # Warren needn't report dropped messages beyond those that the replays were supposed to process.
    beyond = max(0, verdict.made - said.total)
    verdict.unsaid = max(0, len(verdict.forgotten) - beyond - said.missing)
    return verdict
