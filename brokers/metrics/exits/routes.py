"""Determines from queue definitions why messages can leave a queue without an ack, and where they go."""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations_with_replacement

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.core.object_cache import cache_per_object
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.metrics import DISCARDED, Kind
from brokers.rabbitmq.dead_letters.problems import Code
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.models import BrokerObject
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary

# NServiceBus, Rebus, Symfony Messenger and EasyNetQ move the failures of all queues to one error queue.
SHARED_ERROR_QUEUES = frozenset({"error", "error.queue", "failed", "EasyNetQ_Default_Error_Queue"})
_RETRY_NAME = re.compile(r"retry|retries|backoff", re.IGNORECASE)
# The default of quorum queues since RabbitMQ 4.0.
_DELIVERY_LIMIT = 20


@dataclass(frozen=True, slots=True)
class ExitSettings:
    """The settings that decide how messages can leave a queue. A limit that doesn't apply is infinite."""

    detail: QueueDetail
    ttl_s: float
    max_length: float
    max_bytes: float
    delivery_limit: float
    exchange: str | None
    is_temporary: bool

    @property
    def has_byte_limit(self) -> bool:
        return self.max_bytes < math.inf

    @property
    def can_expire(self) -> bool:
        return "x-expires" in self.detail.arguments or "expires" in self.detail.effective_policy

    @property
    def is_work_queue(self) -> bool:
        """Whether consumers are expected to process and ack the queue's messages."""
        detail = self.detail
        return detail.type not in {None, "stream"} and not (detail.waits or detail.delays_in_worker)

    @property
    def lacks_exchange(self) -> bool:
        """Whether the dead-letter exchange is unset or doesn't exist. RabbitMQ counts such messages as discarded."""
        faults = self.detail.dead_letter_faults
        return self.exchange is None or any(fault.code is Code.NO_EXCHANGE and not fault.kept for fault in faults)

    @property
    def rejects_when_full(self) -> bool:
        detail = self.detail
        overflow = get_effective_value("overflow", detail.arguments, detail.effective_policy, detail.type)
        return overflow == "reject-publish" or (overflow == "reject-publish-dlx" and detail.type == "classic")

    @property
    def loses_dead_letters(self) -> bool:
        """Whether RabbitMQ discards every message that is rejected, expires or exceeds a limit."""
        faults = (fault for fault in self.detail.dead_letter_faults if fault.code in {Code.NO_EXCHANGE, Code.NO_ROUTE})
        if self.exchange is None:
            return self.detail.type is not None
        return not self.detail.dead_letters_to and any(not fault.kept for fault in faults)

    @property
    def cycle_reasons(self) -> set[Reason]:
        """Messages that leave for these reasons are routed back to the queue, so RabbitMQ drops them."""
        cycles = (fault for fault in self.detail.dead_letter_faults if fault.code is Code.CYCLE and not fault.kept)
        # A rejected message survives at least its first pass.
        return {reason for fault in cycles for reason in fault.reasons} - {Reason.REJECTED}

    def drops(self, reason: Reason) -> bool:
        return self.loses_dead_letters or reason in self.cycle_reasons

    def get_counter(self, reason: Reason) -> str:
        """Return the broker's counter of the messages that leave for a reason, or "" if it has none."""
        return DISCARDED.get((reason, self.detail.type or ""), "") if self.lacks_exchange else f"dead_lettered_{reason}"


@dataclass(frozen=True, slots=True)
class ExitRoutes:
    """How a broker's queues pass on their failed messages. Queues are identified by ID.

    - `targets`: the queues that receive a queue's dead letters. `sources` is the reverse.
    - `retry_queues`: the targets that return messages to the queue after a delay.
    - `republishers`: for an error queue or retry queue, the queues whose consumers may publish failed messages to it.
    - `retried`: the queues that have, or recently had, a retry queue to which their consumers publish.
    - `dead_ends`: the queues whose dead-letter exchange exists, but routes to no queue or in a cycle.
    """

    queues: dict[int, KnownObject]
    targets: dict[int, list[int]] = field(default_factory=dict)
    sources: dict[int, list[int]] = field(default_factory=dict)
    retry_queues: dict[int, list[int]] = field(default_factory=dict)
    republishers: dict[int, list[int]] = field(default_factory=dict)
    retried: set[int] = field(default_factory=set)
    dead_ends: list[int] = field(default_factory=list)

    def get_settings(self, slot: int) -> ExitSettings:
        queue = self.queues.get(slot)
        return get_exit_settings(queue) if queue else _decode_settings(b"{}")


def get_exit_settings(queue: KnownObject) -> ExitSettings:
    return _decode_settings(queue.detail, is_temporary=is_known_as_temporary(queue))


_cache: BrokerCache[tuple[tuple[list[int], list[bytes]], ExitRoutes]] = BrokerCache()


def get_exit_routes(broker_id: int, queues: Sequence[KnownObject]) -> ExitRoutes:
    """Return the routes between a broker's queues. They are cached until a definition changes."""
    key, cached = ([queue.slot for queue in queues], [queue.detail for queue in queues]), _cache.get(broker_id)
    if cached is None or cached[0] != key:
        gone = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE, gone_ms__gt=clock.now_ms() - KEEP_MS)
        cached = _cache[broker_id] = key, build_exit_routes(queues, gone.values_list("vhost", "name"))
    return cached[1]


def build_exit_routes(queues: Sequence[KnownObject], gone: Iterable[tuple[str, str]] = ()) -> ExitRoutes:
    """`gone` has the vhosts and names of the recently deleted queues."""
    routes = ExitRoutes({queue.slot: queue for queue in queues})
    by_vhost: dict[str, dict[str, int]] = {}
    for queue in queues:
        by_vhost.setdefault(queue.vhost, {})[queue.name] = queue.slot
    for queue in queues:
        slots = by_vhost[queue.vhost]
        own = routes.get_settings(queue.slot)
        if not own.lacks_exchange and (own.loses_dead_letters or own.cycle_reasons):
            routes.dead_ends.append(queue.slot)
        for name in own.detail.dead_letters_to:
            if (target := slots.get(name)) is None:
                continue
            routes.targets.setdefault(queue.slot, []).append(target)
            routes.sources.setdefault(target, []).append(queue.slot)
            other = routes.get_settings(target)
            if other.detail.waits or (other.ttl_s < math.inf and queue.name in other.detail.dead_letters_to):
                routes.retry_queues.setdefault(queue.slot, []).append(target)
    for queue in queues:
        found = _find_republishers(routes, queue, by_vhost[queue.vhost])
        if found := [slot for slot in found if slot != queue.slot and routes.get_settings(slot).is_work_queue]:
            routes.republishers[queue.slot] = found
            routes.retried.update(found if routes.get_settings(queue.slot).detail.waits else ())
    unread = ((queue.vhost, queue.name) for queue in queues if routes.get_settings(queue.slot).detail.type is None)
    routes.retried.update(_find_retried_by_name((*gone, *unread), by_vhost))
    return routes


def _find_retried_by_name(queues: Iterable[tuple[str, str]], by_vhost: dict[str, dict[str, int]]) -> Iterator[int]:
    """A retry queue can expire before its definition is read, so only its name leads to its work queue."""
    for vhost, name in queues:
        if _RETRY_NAME.search(name):
            slots = by_vhost.get(vhost, {})
            yield from (slots[part] for part in _list_name_parts(name) if part in slots)


def _list_name_parts(name: str) -> set[str]:
    """Return each run of whole words in a name."""
    words = list(re.finditer(r"[^._:-]+", name))
    return {name[first.start() : last.end()] for first, last in combinations_with_replacement(words, 2)} - {name}


def _find_republishers(routes: ExitRoutes, queue: KnownObject, slots: dict[str, int]) -> list[int]:
    detail = routes.get_settings(queue.slot).detail
    if detail.waits:
        # Other delay queues also receive scheduled messages, which haven't failed.
        return routes.targets.get(queue.slot, []) if _RETRY_NAME.search(queue.name) else []
    if not detail.is_dead_letter_queue and (detail.dead_letter_override is False or "error" not in queue.name):
        return []
    if (named_after := slots.get(derive_work_queue_name(queue.name))) is not None:
        return [named_after]
    if not detail.is_dead_letter_queue:
        return []
    # Spring AMQP republishes to `error.` plus the routing key, which is often the queue's name.
    plain_name = queue.name.removeprefix("error.").removesuffix(".error")
    if plain_name != queue.name and plain_name in slots:
        return [slots[plain_name]]
    return list(slots.values()) if queue.name in SHARED_ERROR_QUEUES else routes.sources.get(queue.slot, [])


@cache_per_object
def _decode_settings(raw: bytes, *, is_temporary: bool = False) -> ExitSettings:
    detail = decode_queue_detail(raw)

    def get_limit(name: str, default: float = math.inf) -> float:
        value = get_effective_value(name, detail.arguments, detail.effective_policy, detail.type)
        return default if not isinstance(value, int) else math.inf if value < 0 else float(value)

    exchange = get_effective_value("dead-letter-exchange", detail.arguments, detail.effective_policy, detail.type)
    return ExitSettings(
        detail,
        ttl_s=get_limit("message-ttl") / 1000,
        max_length=get_limit("max-length"),
        max_bytes=get_limit("max-length-bytes"),
        delivery_limit=get_limit("delivery-limit", _DELIVERY_LIMIT) if detail.type == "quorum" else math.inf,
        exchange=exchange if isinstance(exchange, str) else None,
        is_temporary=is_temporary,
    )
