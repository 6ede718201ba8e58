"""A comparison as plain text, for the command and for the page's download."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.definitions.comparison import Comparison, Status
from brokers.rabbitmq.errors import clipped

_MARKS: Final = {Status.CONFLICT: "!", Status.NEW: "+", Status.CHANGED: "~", Status.EXTRA: "-"}
_MAX_LINE: Final = 2000


def has_drift(comparison: Comparison, *, ignore_extra: bool = False) -> bool:
    """Return whether the broker differs from the file. A record that can't be imported counts as a difference."""
    statuses = [status for status in Status if not (ignore_extra and status is Status.EXTRA)]
    return bool(comparison.with_status(*statuses) or comparison.problems)


def summarize(comparison: Comparison) -> str:
    """Return the counts in one line."""
    counts = {status: len(comparison.with_status(status)) for status in Status}
    conflicts = counts[Status.CONFLICT]
    return (
        f"{counts[Status.NEW]:,} new, {counts[Status.CHANGED]:,} changed, "
        f"{conflicts:,} conflict{'s' * (conflicts != 1)}, "
        f"{counts[Status.EXTRA]:,} only on the broker, {comparison.same:,} identical, "
        f"{len(comparison.left_out):,} left out."
    )


def report_lines(comparison: Comparison) -> Iterator[str]:
    """Yield a line for each difference, each changed setting and each part that is left out."""
    for status in Status:
        for difference in comparison.with_status(status):
            where = f" in {difference.vhost}" if difference.vhost else ""
            yield clipped(f"{_MARKS[status]} {difference.section.label} {difference.name}{where}", _MAX_LINE)
            for change in difference.changes:
                old = f"{change.old} → " if change.old else ""
                yield "    " + clipped(f"{change.setting}: {old}{change.new}", _MAX_LINE)
    for entry in comparison.left_out:
        label = "Can't import" if entry.problem else "Left out"
        yield clipped(f"{label}: {entry.what}. {entry.reason}", _MAX_LINE)
    yield summarize(comparison)
