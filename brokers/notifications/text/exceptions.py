"""Adds the exceptions of failure groups to a notification just before it is sent.

The stored notification never contains them, so the channel's current setting and the current masking rules apply.
"""

from msgspec.structs import replace

from brokers.messages.index.group_rows import find_scanned_group
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.index.upkeep import ScanOutdatedError, refresh_scan
from brokers.notifications.message import Message, append_to_object_lines
from brokers.rabbitmq.errors import truncate_as_single_line

_MAX_LENGTH = 300


def add_exceptions(message: Message) -> Message:
    """Return the message with the masked exceptions. Raises ScanOutdatedError while new masking rules are applied."""
    refreshed = set[tuple[int, str]]()
    objects = tuple(
        replace(one, exception=_read_exception(one.failure_group, refreshed)) if one.failure_group else one
        for one in message.objects
    )
    endings = {one.line: f" Error: {one.exception}" for one in objects if one.exception}
    return append_to_object_lines(replace(message, objects=objects), endings)


def _read_exception(group_id: int, refreshed: set[tuple[int, str]]) -> str:
    if (scanned := find_scanned_group(group_id)) is None:
        return ""
    scan = scanned.scan
    try:
        if (scan.pk, scan.version) not in refreshed:
            refresh_scan(scan)
            refreshed.add((scan.pk, scan.version))
        summary = load_summary(scan, scanned)
    except ScanOutdatedError:
        raise
    except ScanUnavailableError:
        return ""
    return format_exception(summary)


def format_exception(summary: GroupSummary) -> str:
    """Return a failure group's latest exception as one line."""
    has_both = summary.exception and summary.message
    text = f"{summary.name}: {summary.message}" if has_both else summary.message or summary.title
    return truncate_as_single_line(text, _MAX_LENGTH)
