"""oslo.messaging (OpenStack) declares a queue for each notification level when it first sends at that level."""

import re
from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.libraries.access import PUBLISH, ClientTraits, LibraryNeed, escape_name
from brokers.rabbitmq.libraries.base import Library

_LEVELS: Final = "(audit|debug|info|warn|error|critical|sample)"
_NOTIFICATIONS: Final = re.compile(rf"(.+)\.{_LEVELS}")
_OWN_QUEUE: Final = re.compile(r"reply_([0-9a-f]{32}|.+:[0-9]+)|.+_fanout(_.+)?")


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    topics = {match[1] for match in map(_NOTIFICATIONS.fullmatch, client.queues) if match}
    has_rpc = any(map(_OWN_QUEUE.fullmatch, client.consumed))
    has_notifier = "openstack" in client.exchanges or any(topic.endswith("notifications") for topic in topics)
    if "py-amqp" not in client.products or not (has_rpc or has_notifier):
        return
    if has_rpc:
        yield LibraryNeed("reply_.+", "RPC replies")
    for topic in sorted(topics | {"notifications"}):
        yield LibraryNeed(rf"{escape_name(topic)}\.{_LEVELS}", "notifications at every level", PUBLISH)
    for exchange in sorted(client.exchanges):
        if not _OWN_QUEUE.fullmatch(exchange):
            yield LibraryNeed(escape_name(exchange), "binding the notification queues")


LIBRARY: Final = Library("oslo.messaging", list_needs=_list_needs, sends_only_to_peers=True, binds_targets=True)
