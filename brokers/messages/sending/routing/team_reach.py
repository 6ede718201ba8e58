"""Keeps the messages of a member whose role is limited to teams from reaching any other queue."""

from collections.abc import Collection, Iterator
from functools import lru_cache
from typing import Final

from brokers.core import clock
from brokers.core.versions import check_caches_once
from brokers.jobs.queue_owners import find_team_id
from brokers.messages.content.source.paths import MessagePaths
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.properties import decode_headers, get_text_property
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue
from brokers.rabbitmq.routing.simulation import get_cc_routing_keys
from brokers.topology.reading import Topology

_UNKNOWN_ROUTE: Final = "The role is limited to a team’s queues, and Warren can’t confirm that this route reaches one."
_OTHER_OWNER: Final = "The role is limited to a team’s queues, but this route reaches another queue."
# A change of owner applies to a running job after at most this long.
_RECHECK_S: Final = 0.5


class TeamReach:
    """Checks routes in one vhost. With an empty `topology`, only the default exchange has known routes."""

    def __init__(self, broker_id: int, vhost: str, topology: Topology, team_ids: Collection[int]) -> None:
        self._broker_id = broker_id
        self._vhost = vhost
        self._team_ids = team_ids
        self._router = topology.router
        self._paths = MessagePaths(topology)
        self._check_owners = lru_cache(maxsize=1024)(self._find_foreign_owner)
        self._recheck_at = 0.0

    def find_obstacle(self, exchange: bytes, key: bytes, properties: bytes, only_queue: str = "") -> str:
        """Return why a message may not be published, or an empty string. `only_queue` replaces the exchange's route."""
        if clock.monotonic() >= self._recheck_at:
            self._check_owners.cache_clear()
            self._recheck_at = clock.monotonic() + _RECHECK_S
        try:
            needs_headers = b"x-cc" in properties or self._router.may_depend_on_headers(properties)
            headers = decode_headers(properties) or () if needs_headers else ()
            expires = get_text_property(properties, "expiration") is not None
        except CodecError:
            return _UNKNOWN_ROUTE
        if any(name == b"x-cc" for name, _ in headers):
            return _UNKNOWN_ROUTE  # over AMQP 1.0, it has more routing keys
        first = {only_queue} if only_queue else self._route(exchange, key, headers)
        return self._check_owners(frozenset(self._iter_receivers(first, key, headers, expires=expires)))

    def _iter_receivers(self, first: Collection[str], key: bytes, headers: Table, *, expires: bool) -> Iterator[str]:
        """Follow the message through delay queues, but not into dead-letter queues, which teams may share."""
        pending = [(queue, key) for queue in first]
        seen = set(pending)
        while pending:
            queue, key = pending.pop()
            yield queue
            address = self._paths.get_dead_letter_address(queue, key)
            if address and (expires or self._paths.is_delay_queue(queue)):
                following = {(name, address[1]) for name in self._route(*address, headers)} - seen
                seen |= following
                # By its routes alone, a work queue that receives expired messages is a dead-letter queue too.
                pending += [one for one in following if not is_named_like_dead_letter_queue(one[0])]

    def _route(self, exchange: bytes, key: bytes, headers: Table) -> frozenset[str]:
        text = key.decode(errors="replace")
        if not exchange:
            return frozenset((text, *get_cc_routing_keys(headers)))
        return self._router.find_destination_queues(exchange.decode(errors="replace"), text, headers)

    def _find_foreign_owner(self, queues: frozenset[str]) -> str:
        if not queues:
            return _UNKNOWN_ROUTE
        with check_caches_once():
            is_own = all(find_team_id(self._broker_id, self._vhost, queue) in self._team_ids for queue in queues)
        return "" if is_own else _OTHER_OWNER
