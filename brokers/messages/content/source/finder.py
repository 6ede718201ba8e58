"""Finds the one queue in which a message failed. Failure groups, search, ownership and replays all use this answer."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property, lru_cache

from brokers.messages.content.source.claims import Address, Claims, FailureSite
from brokers.messages.content.source.paths import MessagePaths
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.dead_letters.queues import is_named_like_delay_queue
from brokers.rabbitmq.libraries.base import build_queue_origin
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name, is_delay_queue
from brokers.rabbitmq.libraries.failures import is_rejection
from brokers.rabbitmq.own_queues import is_private_key, is_replay_exchange
from brokers.registry.details import QueueDetail
from brokers.topology.reading import Topology


@dataclass(frozen=True, slots=True)
class Source:
    """The claims of a message that hold up. `queue` is empty if unknown."""

    origin: Origin | None
    queue: str
    # The exchange and routing key that the consumer first received, if known.
    received: Address | None = None
    # The headers seem to be inherited, or name two queues that both fit.
    has_conflict: bool = False
    # The message is a dead letter, as opposed to part of a work queue's backlog.
    has_failed: bool = False
    # The x-warren-* headers describe another message.
    has_inherited_headers: bool = False
    # The consumer published the message to the dead-letter queue itself.
    was_republished: bool = False
    # The message may belong to another subscriber, whose queue was deleted.
    is_uncertain: bool = False
    # Only today's topology disagrees with the headers, and it may have changed.
    is_unexpected: bool = False


class _Support(IntEnum):
    """How well the topology supports the claim that a message failed in some queue."""

    NONE = 0
    RELATED = 1  # that queue's failures can end up here
    EXACT = 2  # and they would arrive the way that this message did


class SourceFinder:
    """Finds the source queues of the messages in the dead-letter queue `queue`.

    `target_topology` is needed only if the replay publishes to another vhost. If Warren has stored the messages,
    `archived_from` is what polls have seen of their queue. `former` is the finder of the failure groups, which still
    knows deleted queues. `target_marks` has the target queues that users marked as dead-letter queues or ordinary ones.
    """

    def __init__(
        self,
        queue: str,
        topology: Topology,
        target_topology: Topology | None = None,
        archived_from: QueueDetail | None = None,
        former: SourceFinder | None = None,
        *,
        target_marks: Mapping[str, bool] | None = None,
    ) -> None:
        self._target_marks = target_marks or {}
        self._former = former
        self._archived_from = archived_from
        self.paths = MessagePaths(topology)
        self.target_paths = MessagePaths(target_topology) if target_topology else self.paths
        self.is_local = target_topology is None
        self.check_claims = lru_cache(maxsize=1024)(self._check_claims)
        self._queue = queue
        self._topology = topology
        self._namesakes = {derive_work_queue_name(queue)} & topology.queues.keys()

    @cached_property
    def is_dead_letter_queue(self) -> bool:
        """Whether the topology or a user marks the queue that the messages are in as one."""
        is_marked = self._archived_from is not None and self._archived_from.is_dead_letter_queue
        return is_marked or self.paths.is_dead_letter_queue(self._queue)

    def has_failed(self, origin: Origin | None) -> bool:
        """Return whether a message is a dead letter, as opposed to part of a work queue's backlog."""
        if self.is_dead_letter_queue:
            return True
        if origin is None or not origin.died or origin.queue == self._queue:
            return False
        return origin.reason != "expired" or not self._is_delay_queue(origin.queue)

    def is_parking(self, address: Address) -> bool:
        """Return whether publishing here only stores a message elsewhere, so that it should keep its failure."""
        names = self.target_paths.find_receivers(address)
        return bool(names) and all(
            self._target_marks.get(name, self.target_paths.is_dead_letter_queue(name)) for name in names - {self._queue}
        )

    def accept_mapped_origin(self, claims: Claims, origin: Origin) -> Source:
        """Return the source that the queue's failure mapping names. The user has vouched for that field."""
        return self._build_source(claims, origin, origin.queue, has_conflict=False)

    def find_failure_site(self, claims: Claims) -> FailureSite:
        source = self.check_claims(claims)
        if not source.has_failed and claims.origin and claims.origin.queue == self._queue:
            return FailureSite(self._queue, claims.origin.reason)  # it is back in its work queue after a retry
        return FailureSite(source.queue, source.origin.reason if source.origin else "")

    def list_possible_sources(self, claims: Claims) -> set[str]:
        return self._list_candidates(self.check_claims(claims).origin)

    def _check_claims(self, claims: Claims) -> Source:
        source = self._find_failure(claims)
        if self._former and source.queue:
            # Another queue that fits now is no substitute for a deleted one.
            earlier = self._former.check_claims(claims)
            candidates = {earlier.queue} if earlier.queue else self._former.list_possible_sources(claims)
            deleted = candidates - self._topology.queues.keys() - {source.queue}
            if earlier.queue and deleted:
                source = earlier
            elif not all(self.paths.was_replaced(name, (b"", source.queue.encode())) for name in deleted):
                source = replace(source, queue="", is_uncertain=True)
        detail = self._archived_from
        if detail is None or self.is_dead_letter_queue:
            return source
        has_application = bool(detail.last_clients)
        if self.paths.is_delay_queue(self._queue) and not has_application:
            return source
        if not source.has_failed:
            return self._build_work_queue_source(claims, source)
        if claims.sent_to == self._queue:
            return source  # Warren parked the failure here
        # A work queue's message can have inherited its failure, but a library can also save its failures in any queue.
        if has_application and (claims.record is None or source.queue == self._queue):
            return self._build_work_queue_source(claims, source)
        may_be_work_queue = claims.record is None and self.paths.get_dead_letter_address(self._queue, b"") is not None
        return replace(source, has_conflict=True) if has_application or may_be_work_queue else source

    def _build_work_queue_source(self, claims: Claims, claimed: Source) -> Source:
        origin = claimed.origin if claimed.origin and not claimed.origin.died else None
        return Source(origin, self._queue, self._find_arrival_address(claims))

    def _find_failure(self, claims: Claims) -> Source:
        death = self._choose_death(claims)
        record = self._interpret_topic(claims.record)
        if death is None or not death.queue:
            origin = record or death or claims.origin
            return self._accept(claims, origin, _get_only(self._narrow_candidates(claims, origin)))
        if self._has_unrelated_last_death(claims, death):
            return self._build_source(claims, death, death.queue, has_conflict=True)
        if record is None:
            return self._accept(claims, death, death.queue)
        return self._choose_between(claims, death, record)

    def _choose_between(self, claims: Claims, death: Origin, record: Origin) -> Source:
        """Decide between RabbitMQ's record and the library's. Either can be inherited."""
        candidates = self._narrow_candidates(claims, record)
        if death.queue == record.queue or (claims.deaths and death.queue in candidates):
            return self._accept(claims, death, death.queue)
        queue = _get_only(candidates)
        # A replay removes the library's record, so that record is newer than the history.
        if not claims.deaths or not is_rejection(death.queue, death.reason):
            return self._accept(claims, record, queue)
        was_published_here = self._was_dead_lettered_elsewhere(claims.deaths[0])
        if was_published_here and claims.deaths[0].reason == "expired":
            return self._accept(claims, record, queue)  # a consumer got the message after its last retry
        for_death = self._rate(claims, death.queue, death.routing_key)
        for_record = max((self._rate(claims, name, record.routing_key) for name in candidates), default=_Support.NONE)
        if for_death and not for_record and self._may_have_been_republished_here(record, death.queue):
            return self._build_source(claims, death, death.queue, has_conflict=True)
        if for_death > for_record or not (for_record or was_published_here):
            return self._accept(claims, death, death.queue)
        is_undecided = for_record == for_death or death.queue not in self._topology.queues
        return self._build_source(claims, record, queue, has_conflict=is_undecided)

    def _accept(self, claims: Claims, origin: Origin | None, queue: str) -> Source:
        if origin is None or not self._is_contradicted(claims, origin, queue):
            return self._build_source(claims, origin, queue, has_conflict=False)
        is_inherited = self._seems_inherited(claims, origin)
        source = self._build_source(claims, origin, queue, has_conflict=is_inherited)
        return replace(source, is_unexpected=not is_inherited)

    def _build_source(self, claims: Claims, origin: Origin | None, queue: str, *, has_conflict: bool) -> Source:
        received = self._find_received_address(claims, origin, queue)
        last = next(iter(claims.deaths), None)
        by_broker = last and self.paths.get_dead_letter_address(last.queue, last.routing_key) == claims.arrival
        return Source(
            origin,
            queue,
            received,
            has_conflict,
            has_failed=self.has_failed(origin),
            has_inherited_headers=self._has_inherited_headers(claims, queue, received),
            was_republished=not by_broker and self.has_failed(origin),
            is_uncertain=self._is_uncertain(claims, origin, queue),
        )

    def _is_uncertain(self, claims: Claims, origin: Origin | None, queue: str) -> bool:
        """Return whether only bindings tie a republished message to a queue that has its own dead-letter exchange."""
        if origin is None or origin.queue or not origin.died or not origin.exchange:
            return False
        is_named = bool(self._namesakes) or (bool(queue) and claims.arrival[1] == queue.encode())
        if is_named or is_replay_exchange(origin.exchange.decode(errors="replace")):
            return False
        receivers = self.paths.find_receivers(origin.route)
        return any(self.paths.get_dead_letter_address(name, origin.routing_key) for name in receivers)

    # RabbitMQ's record

    def _choose_death(self, claims: Claims) -> Origin | None:
        """Return the dead-lettering that was this message's failure."""
        deaths = [death for death in claims.deaths or claims.history if death.queue != self._queue]
        failures = [death for death in deaths if is_rejection(death.queue, death.reason)]
        # A consumer of another queue's dead letters is not where they first failed.
        secondary = {name for one in failures for name in self._find_next_queues(one) if name != one.queue}
        failures.sort(key=lambda death: death.queue in secondary)
        others = [death for death in reversed(deaths) if not is_rejection(death.queue, death.reason)]
        candidates = failures[:1] + [
            self._skip_retry_queue(one, deaths) for one in others if not is_delay_queue(one.queue)
        ]
        if not candidates:
            return None
        first = candidates[0]
        if first.queue not in self._topology.queues or self._rate(claims, first.queue, first.routing_key):
            return first
        for death in candidates[1:]:
            if self._is_work_queue(death.queue) and self._rate(claims, death.queue, death.routing_key):
                return death
        return first

    def _has_unrelated_last_death(self, claims: Claims, chosen: Origin) -> bool:
        """Return whether the message came here from a work queue that the chosen failure doesn't lead to."""
        last = next(iter(claims.deaths), chosen)
        if last.queue in {chosen.queue, self._queue} or self._queue not in self._find_next_queues(last):
            return False
        if last.reason != "rejected" and not self._is_work_queue(last.queue):
            return False
        address = self.paths.get_dead_letter_address(chosen.queue, chosen.routing_key)
        return chosen.queue in self._topology.queues and last.queue not in self.paths.iter_reachable(address)

    def _skip_retry_queue(self, death: Origin, deaths: list[Origin]) -> Origin:
        """If a message expired in a queue that dead-letters to a work queue, return its arrival in that work queue.

        The result names no queue if the retry reached several.
        """
        if death.reason != "expired":
            return death
        if death.queue not in self._topology.queues and is_named_like_delay_queue(death.queue):
            return build_queue_origin(_get_only(self._namesakes)) or death
        seen = {self._queue, death.queue}
        step = death
        while address := self.paths.get_dead_letter_address(step.queue, step.routing_key):
            receivers = self.paths.find_receivers(address)
            if receivers & seen:
                break
            seen |= receivers
            step = Origin(address[0], (address[1],), _get_only(receivers), "")
            # If RabbitMQ didn't move the message on from a queue that sends its failures here, a consumer did.
            consumed = (receivers & self._related) - {one.queue for one in deaths}
            if consumed or any(map(self._is_work_queue, receivers)):
                return step
        return death

    def _find_next_queues(self, death: Origin) -> frozenset[str]:
        return self.paths.find_dead_letter_receivers(death.queue, death.routing_key)

    def _was_dead_lettered_elsewhere(self, last: Origin) -> bool:
        queues = self._find_next_queues(last)
        return bool(queues) and self._queue not in {last.queue, *queues}

    # The library's record

    def _interpret_topic(self, origin: Origin | None) -> Origin | None:
        """Watermill records a topic, which can be an exchange, a queue or a routing key."""
        if origin is None or origin.queue or origin.routing_key:
            return origin
        topic = origin.exchange
        if topic.decode(errors="replace") in self._topology.router:
            return origin
        exchanges = self.paths.find_exchanges_for_key(topic)
        if self.paths.find_receivers((b"", topic)):
            exchanges = [b""]
        if len(exchanges) != 1:
            return origin
        return replace(origin, exchange=exchanges[0], routing_keys=(topic,))

    def _may_have_been_republished_here(self, record: Origin, rejected_in: str) -> bool:
        """Return whether the record's exchange and key lead to another queue that has no known place for failures."""
        if record.queue or self._namesakes:
            return False
        queues = self.paths.find_receivers(record.route) - {rejected_in, self._queue}
        return any(not self._fails_elsewhere(queue, record.routing_key) for queue in queues)

    def _narrow_candidates(self, claims: Claims, origin: Origin | None) -> set[str]:
        candidates = self._list_candidates(origin)
        is_inferred = origin is None or not origin.queue
        if is_inferred and claims.sent_to and claims.sent_to not in self._topology.queues and not self._namesakes:
            # The bindings no longer show the deleted queue that the last replay was meant for.
            candidates = candidates | {claims.sent_to}
        # Spring Cloud Stream republishes with the queue's name as the routing key.
        exchange, key = claims.arrival
        is_renamed = origin is not None and key != origin.routing_key
        named = {key.decode(errors="replace")} & candidates
        return named if named and exchange and is_renamed else candidates

    def _list_candidates(self, origin: Origin | None) -> set[str]:
        if origin is None:
            return self._related
        if origin.queue:
            return {origin.queue}
        receivers = set(self.paths.find_receivers((origin.exchange, origin.routing_key))) - {self._queue}
        if not receivers:
            # The source queue was unbound or deleted, so another queue that dead-letters here is no substitute.
            return self._namesakes if origin.died and origin.certain else self._related
        if not origin.exchange:
            return receivers
        if self._related:
            return receivers & self._related
        if derive_work_queue_name(self._queue) and receivers & self.paths.queues_with_error_queue:
            # The source queue was deleted, and only other subscribers are left.
            return set()
        return receivers

    # The topology's evidence

    def _rate(self, claims: Claims, queue: str, key: bytes) -> _Support:
        address = self.paths.get_dead_letter_address(queue, key)
        if address == claims.arrival:
            return _Support.EXACT
        if queue in self._related or self._queue in self.paths.iter_reachable(address):
            return _Support.RELATED
        return _Support.NONE

    def _is_contradicted(self, claims: Claims, origin: Origin, queue: str) -> bool:
        """Return whether this dead-letter queue belongs to other queues than the one that the message names.

        A client can publish its failures anywhere, so a claim that merely lacks support stands.
        """
        if not origin.died or self._queue in {queue, claims.sent_to}:
            return False
        if not queue:
            return bool(self._namesakes) and not self._list_candidates(origin)
        if queue not in self._topology.queues or self._rate(claims, queue, origin.routing_key):
            return False
        if self._is_addressed_by_name(claims):
            return True
        address = self.paths.get_dead_letter_address(queue, origin.routing_key)
        cannot_dead_letter = bool(origin.reason) and address is None
        return bool(self._related) and (cannot_dead_letter or self._fails_elsewhere(queue, origin.routing_key))

    def _seems_inherited(self, claims: Claims, origin: Origin) -> bool:
        """Return whether more than today's routes shows that a contradicted claim is about another message."""
        if origin in claims.deaths:
            # After a retry, a consumer got the message, and can have copied its headers.
            last = claims.deaths[0]
            return last.reason == "expired" and origin.queue in self._find_next_queues(last)
        # So did the consumer of a replay, or of a retry queue's messages.
        return bool(claims.history or claims.deaths) or self._is_addressed_by_name(claims)

    def _is_addressed_by_name(self, claims: Claims) -> bool:
        return bool(self._namesakes) or claims.arrival[1].decode(errors="replace") in self._related

    def _fails_elsewhere(self, queue: str, key: bytes) -> bool:
        """Return whether an unrelated queue has its own place for failures. A retry loop is none."""
        reached = set(self.paths.iter_reachable(self.paths.get_dead_letter_address(queue, key)))
        return queue in self.paths.queues_with_error_queue or (bool(reached) and queue not in reached)

    def _is_delay_queue(self, name: str) -> bool:
        """A delay queue with x-expires is often gone, so its name counts too."""
        is_gone = name not in self._topology.queues
        return self.paths.is_delay_queue(name) or (is_gone and is_named_like_delay_queue(name))

    def _is_work_queue(self, name: str) -> bool:
        if name in self._namesakes:
            return True
        return name not in self._topology.dead_letter_routes.waiting and not self.paths.is_dead_letter_queue(name)

    @cached_property
    def _related(self) -> set[str]:
        """The queue that this one is named after, and those that dead-letter to it."""
        names = self._topology.dead_letter_settings_by_queue
        routes = self._topology.dead_letter_routes
        sources = routes.dead_letter_queues.get(self._queue) or routes.ordinary_queues.get(self._queue)
        if not routes.complete or (sources and sources.count > len(sources.names)):
            # They aren't all known, so any queue that dead-letters may be one.
            return self._namesakes | {name for name, settings in names.items() if settings.exchange is not None}
        feeders = sources.names if sources else ()
        return self._namesakes | {name for name in feeders if not is_delay_queue(name)}

    # What the consumer received

    def _find_received_address(self, claims: Claims, origin: Origin | None, queue: str) -> Address | None:
        if not self.has_failed(origin):
            return self._find_arrival_address(claims)
        direct = b"", queue.encode()
        if origin is not None and origin.has_exchange and origin.died and origin.route != direct:
            return origin.route
        if origin is not None and origin.exchange and not origin.has_exchange:
            return origin.exchange, origin.routing_key
        # An earlier replay or retry may have replaced the key with the queue's name.
        for death in (*claims.deaths, *claims.history):
            if death.queue == queue and death.route != direct:
                return death.route
        first = claims.first_address
        if first and first != direct and queue in self.paths.find_receivers(first):
            return first
        if origin is not None and origin.has_exchange and origin.died:
            return direct
        return self._infer_address_from_bindings(claims, origin, queue)

    def _find_arrival_address(self, claims: Claims) -> Address:
        """Return how a message reached the queue that it is in, or would have if Warren hadn't sent it there."""
        exchange, key = (part.decode(errors="replace") for part in claims.arrival)
        is_direct = not exchange or is_replay_exchange(exchange) or is_private_key(key)
        if claims.first_address and claims.sent_to in {"", self._queue} and is_direct:
            return claims.first_address
        return claims.arrival

    def _infer_address_from_bindings(self, claims: Claims, origin: Origin | None, queue: str) -> Address | None:
        """Return the address of a message that records no exchange, if one of the queue's bindings matches its key."""
        key = origin.routing_key if origin else claims.arrival[1]
        if not queue or key == self._queue.encode():
            return None
        exchanges = self.paths.find_exchanges_for_key(key, queue, allows_catch_all=claims.has_recorded_key)
        return (exchanges[0], key) if exchanges else None

    def _has_inherited_headers(self, claims: Claims, queue: str, received: Address | None) -> bool:
        """Return whether the replay that the headers describe can't have delivered the message to its source queue."""
        was_replayed = claims.has_replay_id or claims.has_replay_count
        if not was_replayed or queue not in self._topology.queues or claims.sent_to in {queue, self._queue}:
            return False
        addresses = [death.route for death in claims.history]
        if claims.first_address:
            addresses.append(claims.first_address)
        if claims.sent_to:
            if received and claims.sent_to in self.paths.find_receivers(received):
                return False  # a fanned-out copy
            addresses = [(b"", claims.sent_to.encode())]
        elif received is None or not received[0] or any(death.queue == queue for death in claims.history):
            return False  # the header doesn't name the queue that the replay sent it to
        elif not addresses:
            return not claims.has_replay_id and not claims.deaths
        return not any(queue in self.paths.iter_reachable(address) for address in addresses)


def _get_only(names: set[str] | frozenset[str]) -> str:
    return next(iter(names)) if len(names) == 1 else ""
