"""Looks up the title of a group of messages that failed for the same reason."""

from contextlib import suppress

from brokers.messages.content.reading import load_content_reader
from brokers.messages.errors import ArchiveUnreadableError, MessageGoneError
from brokers.messages.models import FailureGroup
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import get_stored_messages


def find_group_title(broker_id: int | None, vhost: str, queue: str, key: str) -> str:
    """Return the title of a group of failed messages, or an empty string if `key` matches no group.

    The full title is built from an archived message in the group. If none is readable, the title is just the exception
    type. Check the user's permissions before showing a title, because it reveals message content.
    """
    if broker_id is None or "\x00" in vhost + queue + key:
        return ""
    place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
    row = get_stored_messages().filter(**place, group_key=key).order_by("place", "pk").first()
    if row is not None:
        with suppress(ArchiveUnreadableError, MessageGoneError):
            return load_content_reader(row.queue).read(read_content(row)).failure_group.title
    return FailureGroup.objects.filter(**place, key=key).values_list("title", flat=True).first() or ""
