"""Formats a definitions comparison as plain text, for the command line and for download."""

from collections.abc import Iterator
from typing import Final

from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.definitions.comparison import Comparison, Status
from brokers.rabbitmq.errors import truncate_as_single_line

_MARKS: Final = {Status.CONFLICT: "!", Status.NEW: "+", Status.CHANGED: "~", Status.EXTRA: "-"}
_MAX_LINE: Final = 2000


def has_drift(comparison: Comparison, *, ignore_extra: bool = False) -> bool:
    """Return whether the broker differs from a definitions file. An entry that can't be imported counts too."""
    statuses = [status for status in Status if not (ignore_extra and status is Status.EXTRA)]
    return bool(comparison.filter_by_status(*statuses) or comparison.unimportable_entries)


def summarize_comparison(comparison: Comparison) -> str:
    """Return a one-line summary that counts the definitions by status, such as new, changed or identical."""
    counts = {status: len(comparison.filter_by_status(status)) for status in Status}
    conflicts = counts[Status.CONFLICT]
    return (
        f"{counts[Status.NEW]:,} new, {counts[Status.CHANGED]:,} changed, "
        f"{format_count_with_noun(conflicts, 'conflict')}, "
        f"{counts[Status.EXTRA]:,} only on the broker, {comparison.unchanged_count:,} identical, "
        f"{len(comparison.left_out):,} left out."
    )


def iter_report_lines(comparison: Comparison) -> Iterator[str]:
    for status in Status:
        for difference in comparison.filter_by_status(status):
            where = f" in {difference.vhost}" if difference.vhost else ""
            yield truncate_as_single_line(
                f"{_MARKS[status]} {difference.section.label} {difference.name}{where}", _MAX_LINE
            )
            for change in difference.changes:
                old = f"{change.old} → " if change.old else ""
                yield "    " + truncate_as_single_line(f"{change.setting}: {old}{change.new}", _MAX_LINE)
    for entry in comparison.left_out:
        label = "Can't import" if entry.problem else "Left out"
        yield truncate_as_single_line(f"{label}: {entry.what}. {entry.reason}", _MAX_LINE)
    yield summarize_comparison(comparison)
