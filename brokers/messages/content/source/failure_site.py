"""Asks the source finder where a message failed, with a stored topology instead of the broker's."""

from collections.abc import Sequence
from functools import lru_cache

from brokers.messages.content.source.claims import Claims, FailureSite, read_saved_site
from brokers.messages.content.source.finder import SourceFinder
from brokers.rabbitmq.dead_letters.deaths import DEATH
from brokers.rabbitmq.libraries import Failure, find_origin
from brokers.rabbitmq.libraries.base import Message
from brokers.rabbitmq.libraries.catalog import is_delay_queue
from brokers.topology.stored import unpack_topologies

_unpack_topologies = lru_cache(maxsize=8)(unpack_topologies)


@lru_cache(maxsize=16)
def build_source_finders(packed_topology: bytes, queue: str) -> tuple[SourceFinder, ...]:
    """The first finder still knows the deleted queues and bindings, so that a deletion changes no group's key."""
    return tuple(SourceFinder(queue, topology) for topology in _unpack_topologies(packed_topology))


def find_failure_site(claims: Claims, finders: Sequence[SourceFinder]) -> FailureSite:
    """Return the first finder's answer that names a queue."""
    if claims.saved_site:
        return claims.saved_site
    site = FailureSite()
    for finder in finders:
        site = finder.find_failure_site(claims)
        if site.queue:
            break
    return site


def read_version_5_site(message: Message, failure: Failure) -> FailureSite:
    """Return what group keys had in place of the source queue up to version 5. Only stored keys need this."""
    site = FailureSite(message.get_text(b"x-first-death-queue"), message.get_text(b"x-first-death-reason"))
    if saved := read_saved_site(message):
        site = saved
    elif site.reason != "rejected" or b"expired" in message.headers.get(DEATH, b""):
        if origin := find_origin(message, with_history=False):
            site = FailureSite(origin.queue, origin.reason)
        elif is_delay_queue(site.queue):
            site = FailureSite()
    return site._replace(queue=site.queue or failure.consumer)
