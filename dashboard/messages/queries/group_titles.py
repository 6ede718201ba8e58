"""Names failure groups where nothing else on the page tells them apart."""

from contextlib import suppress

from brokers.messages.content.reading import load_queue_reader
from brokers.messages.errors import ArchiveUnreadableError, MessageGoneError
from brokers.messages.index.extract import summarize_group
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.index.store import ScanUnavailableError, get_usable_scans
from brokers.messages.models import FailureGroup, ScanGroup
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import get_stored_messages


def build_group_title(summary: GroupSummary) -> str:
    """Return a group's error, followed by what distinguishes the group from others with that error."""
    if summary.heading != summary.name:
        return summary.heading
    source = summary.source_queue and f"Failed in {summary.source_queue}"
    listener = summary.listener and f"Listener {summary.listener}"
    return " · ".join(filter(None, (summary.title, source, summary.message_type, listener)))


def find_group_title(broker_id: int | None, vhost: str, queue: str, key: str) -> str:
    """Return the title of a group of failed messages, or an empty string if `key` matches no group.

    The full title comes from a stored message or a peek. If neither is readable, the title is just the exception type.
    Check the user's permissions before showing a title, because it reveals message content.
    """
    if broker_id is None or "\x00" in vhost + queue + key:
        return ""
    place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
    row = get_stored_messages().filter(**place, group_key=key).order_by("place", "pk").first()
    if row is not None:
        with suppress(ArchiveUnreadableError, MessageGoneError):
            content = load_queue_reader(broker_id, vhost, queue).read(read_content(row))
            return build_group_title(summarize_group(content))
    scans = get_usable_scans().filter(**place)
    for peeked in ScanGroup.objects.filter(scan__in=scans, group__key=key).select_related("scan"):
        with suppress(ScanUnavailableError):
            return build_group_title(load_summary(peeked.scan, peeked))
    return FailureGroup.objects.filter(**place, key=key).values_list("title", flat=True).first() or ""
