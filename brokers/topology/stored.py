"""Stores each vhost's last known topology, for code that may not query the broker.

Recently deleted objects are kept too, so that a message's past can still be traced after its queue is gone.
"""

import logging
import zlib
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, Protocol

import msgspec
from django.db import transaction

from brokers.core.clock import DAY_MS
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.structs import Binding, Exchange, Overview, Policy, Queue, Vhost
from brokers.registry.models import Broker
from brokers.topology.models import StoredTopology
from brokers.topology.reading import Topology, get_recent_topology

logger = logging.getLogger(__name__)

# How many deleted queues, exchanges and bindings are kept for a vhost, of each kind.
_MAX_DELETED: Final = 2000
_DELETED_VHOST_KEPT_MS: Final = 90 * DAY_MS


class PolledDefinitions(Protocol):
    """The definitions of all vhosts. A field is None if the poll didn't fetch it."""

    overview: Overview | None
    vhosts: list[Vhost] | None
    policies: list[Policy] | None
    operator_policies: list[Policy] | None
    exchanges: list[Exchange] | None
    queues: list[Queue] | None
    bindings: list[Binding] | None


class _Objects(msgspec.Struct, frozen=True):
    queues: list[Queue] = []
    exchanges: list[Exchange] = []
    bindings: list[Binding] = []


class _Definitions(msgspec.Struct, frozen=True):
    objects: _Objects = msgspec.field(default_factory=_Objects)
    policies: list[Policy] = []
    operator_policies: list[Policy] = []
    version: str = ""


class _Record(msgspec.Struct, frozen=True):
    current: _Definitions = msgspec.field(default_factory=_Definitions)
    # In the order of their deletion.
    deleted: _Objects = msgspec.field(default_factory=_Objects)


def load_packed_topology(broker_id: int, vhost: str) -> bytes:
    """Return the input for `unpack_topologies`. It is empty if Warren hasn't seen the vhost yet."""
    rows = StoredTopology.objects.filter(broker_id=broker_id, vhost=vhost)
    return bytes(rows.values_list("packed", flat=True).first() or b"")


def unpack_topologies(packed: bytes) -> list[Topology]:
    """Return the topology with its deleted objects, if it has any, followed by the topology without them."""
    record = _unpack(packed)
    objects = record.current.objects
    deleted = record.deleted
    current = _build_topology(record.current, objects)
    if deleted == _Objects():
        return [current]
    everything = _Objects(
        objects.queues + deleted.queues, objects.exchanges + deleted.exchanges, objects.bindings + deleted.bindings
    )
    return [_build_topology(record.current, everything), current]


def refresh_stored_topology(broker: Broker, vhost: str, *, only_if_missing: bool = False) -> None:
    """Fetch and save a topology, which polls see only later. If the broker doesn't respond, the stored one stays."""
    if only_if_missing and load_packed_topology(broker.pk, vhost):
        return
    try:
        topology = get_recent_topology(broker, vhost, unattended=True)
    except BrokerError as error:
        logger.warning("Broker %s: could not fetch the topology of %r: %s", broker.pk, vhost, error)
        return
    _save(broker.pk, vhost, _normalize(topology), topology.read_ms)


def save_polled_topologies(broker_id: int, polled: PolledDefinitions, read_ms: int) -> None:
    """Save the topology of each vhost that has changed. An incomplete poll changes nothing."""
    if polled.queues is None or polled.exchanges is None or polled.policies is None:
        return
    rows = StoredTopology.objects.filter(broker_id=broker_id)
    stored = {vhost: _unpack(packed).current for vhost, packed in rows.values_list("vhost", "packed")}
    queues = _group_by_vhost(polled.queues)
    bindings = _group_by_vhost(polled.bindings or ())
    policies = _group_by_vhost(polled.policies)
    operator_policies = _group_by_vhost(polled.operator_policies or ())
    # A vhost without even a default exchange is one that the monitoring user can't read.
    for vhost, exchanges in _group_by_vhost(polled.exchanges).items():
        before = stored.get(vhost, _Definitions())
        if polled.bindings is None:
            bindings[vhost] = before.objects.bindings
        topology = Topology(
            {queue.name: queue for queue in queues[vhost]},
            {exchange.name: exchange for exchange in exchanges},
            tuple(bindings[vhost]),
            {policy.name: policy for policy in policies[vhost]},
            tuple(operator_policies[vhost]),
            (polled.overview and polled.overview.rabbitmq_version) or before.version,
        )
        if (definitions := _normalize(topology)) != before:
            _save(broker_id, vhost, definitions, read_ms)
    if polled.vhosts is None:
        return
    for vhost in stored.keys() - {one.name for one in polled.vhosts}:
        if stored[vhost] == _Definitions():
            rows.filter(vhost=vhost, changed_ms__lt=read_ms - _DELETED_VHOST_KEPT_MS).delete()
        else:
            _save(broker_id, vhost, _Definitions(), read_ms)


@transaction.atomic
def _save(broker_id: int, vhost: str, definitions: _Definitions, read_ms: int) -> None:
    rows = StoredTopology.objects.select_for_update()
    row, _ = rows.get_or_create(broker_id=broker_id, vhost=vhost, defaults={"changed_ms": 0})
    record = _unpack(row.packed)
    # A slow poll must not undo what a peek has seen since.
    if read_ms < row.changed_ms or (row.packed and record.current == definitions):
        return
    before = record.current.objects
    now = definitions.objects
    deleted = _Objects(
        _list_deleted(record.deleted.queues + before.queues, now.queues, _get_name),
        _list_deleted(record.deleted.exchanges + before.exchanges, now.exchanges, _get_name),
        _list_deleted(record.deleted.bindings + before.bindings, now.bindings, _identify_binding),
    )
    row.packed = zlib.compress(msgspec.json.encode(_Record(definitions, deleted)))
    row.changed_ms = read_ms
    row.save()


def _unpack(packed: bytes | memoryview) -> _Record:
    return msgspec.json.decode(zlib.decompress(packed), type=_Record) if packed else _Record()


def _normalize(topology: Topology) -> _Definitions:
    """Keep only what affects routing. Exclusive queues are left out, because they come and go with their clients."""
    queues = [
        Queue(
            name=name,
            vhost=queue.vhost,
            type=queue.type,
            arguments=queue.declared_arguments,
            policy=queue.policy,
            effective_policy_definition=queue.effective_policy,
        )
        for name, queue in sorted(topology.queues.items())
        if not queue.exclusive
    ]
    exchanges = [
        Exchange(name=name, type=one.type, internal=one.internal, arguments=one.declared_arguments, policy=one.policy)
        for name, one in sorted(topology.exchanges.items())
    ]
    names = {queue.name for queue in queues}
    bindings = [
        binding
        for binding in topology.bindings
        if binding.source and (binding.destination_type != "queue" or binding.destination in names)
    ]
    return _Definitions(
        _Objects(queues, exchanges, sorted(bindings, key=_identify_binding)),
        sorted(topology.policies.values(), key=_get_name),
        sorted(topology.operator_policies, key=_get_name),
        topology.version,
    )


def _build_topology(definitions: _Definitions, objects: _Objects) -> Topology:
    return Topology(
        {queue.name: queue for queue in objects.queues},
        {exchange.name: exchange for exchange in objects.exchanges},
        tuple(objects.bindings),
        {policy.name: policy for policy in definitions.policies},
        tuple(definitions.operator_policies),
        definitions.version,
    )


def _list_deleted[T](known: Sequence[T], current: Sequence[T], identify: Callable[[T], Hashable]) -> list[T]:
    existing = set(map(identify, current))
    return [one for one in known if identify(one) not in existing][-_MAX_DELETED:]


def _get_name(one: Queue | Exchange | Policy) -> str:
    return one.name


def _identify_binding(binding: Binding) -> tuple[str, ...]:
    arguments = repr(sorted(binding.declared_arguments.items()))
    return binding.source, binding.destination_type, binding.destination, binding.routing_key, arguments


def _group_by_vhost[T: (Queue, Exchange, Binding, Policy)](objects: Iterable[T]) -> defaultdict[str, list[T]]:
    by_vhost = defaultdict(list)
    for one in objects:
        by_vhost[one.vhost].append(one)
    return by_vhost
