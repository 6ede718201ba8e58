"""Extracts the parts of a broker's definitions that the timeline tracks for changes."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec
import zstandard

from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.object_details import find_temporary_queues
from brokers.rabbitmq.management.structs import Exchange, Policy, Queue
from brokers.rabbitmq.own_queues import OWN_QUEUE_PREFIXES, REPLAY_EXCHANGE_PREFIX
from brokers.registry.slots import ObjectName, is_storable_name

Settings = dict[str, Any]
# Source, destination type, destination, routing key, and arguments as JSON.
BindingKey = tuple[str, str, str, str, str]
POLICY_KINDS: Final = ("policy", "operator_policy")
# The objects that Warren creates while it peeks, replays, probes or runs a load test.
_OWN_NAMES: Final = (*OWN_QUEUE_PREFIXES, REPLAY_EXCHANGE_PREFIX, "warren-look-")
_MAX_SUBSCRIBERS: Final = 3
_encoder = msgspec.json.Encoder(order="deterministic")


class Subscriber(msgspec.Struct, array_like=True, frozen=True, order=True):
    """A connection that consumes with manual acks. `timeout_ms` is 0 unless RabbitMQ reports a consumer timeout."""

    client: str
    user: str
    connection: str
    timeout_ms: int


class Consumers(msgspec.Struct, array_like=True):
    """A queue's consumers.

    `clients` lists the (product, version) of each client that most recently consumed from the queue.
    `subscribers` has the first few of their connections, so that a consumer can be named after it has timed out.
    """

    count: int = 0
    clients: list[tuple[str, str]] = []
    subscribers: list[Subscriber] = []


class VhostState(msgspec.Struct):
    """A vhost's objects, bindings and consumers at one point in time.

    `objects` holds each object's settings, keyed by kind and then by name. `bindings` and `consumers` are None if they
    haven't been fetched, and a kind that hasn't been fetched is absent from `objects`.

    Temporary queues are in `temporary` instead of `objects`. Only those that merely expire have `bindings`.
    """

    objects: dict[str, dict[str, Settings]] = {}
    bindings: list[BindingKey] | None = None
    consumers: dict[str, Consumers] | None = None
    temporary: dict[str, Settings] | None = None


State = dict[str, VhostState]


def extract_vhost_states(definitions: BrokerDefinitions, previous: State) -> State:
    """Extract each vhost's state. Objects or consumers that the broker didn't report are kept from `previous`."""
    if definitions.vhosts is None or definitions.closed is None:
        return previous
    names = {vhost.name for vhost in definitions.vhosts if is_storable_name(ObjectName(vhost.name, ""))}
    readable = {name: VhostState() for name in names - definitions.closed - definitions.unsure}
    _add_queues_exchanges_and_policies(readable, definitions)
    _add_consumers(readable, definitions, previous)
    _separate_temporary_queues(readable, definitions)
    _add_bindings(readable, definitions)
    _keep_bindings_of_down_queues(readable, definitions, previous)
    state = {}
    for name in names:
        old, new = previous.get(name, VhostState()), readable.get(name, VhostState())
        consumers = old.consumers if new.consumers is None else new.consumers
        temporary = old.temporary if new.temporary is None else new.temporary
        # Large brokers stop listing bindings when their last dead-letter exchange goes, so old ones aren't kept.
        state[name] = VhostState(old.objects | new.objects, new.bindings, consumers, temporary)
    return state


def extract_policy_settings(record: Mapping[str, Any]) -> Settings:
    """Extract a policy's settings from RabbitMQ's JSON, using default values for missing fields."""
    definition, priority = record.get("definition"), record.get("priority")
    settings = {
        "pattern": str(record.get("pattern", "")),
        "apply-to": str(record.get("apply-to", "all")),
        "priority": priority if isinstance(priority, int) else 0,
        "definition": definition if isinstance(definition, dict) else {},
    }
    # PostgreSQL can't store NUL in JSON.
    return msgspec.json.decode(_encoder.encode(settings).replace(rb"\u0000", rb"\u2400"), type=Settings)


def serialize_state(state: State) -> bytes:
    """Return a state as compressed JSON. Equal states produce equal bytes."""
    return zstandard.compress(_encoder.encode(state), 1)


def deserialize_state(packed: bytes) -> State:
    return msgspec.json.decode(zstandard.decompress(packed), type=State)


def _include_expiring_queues(vhost: VhostState) -> dict[str, dict[str, Settings]]:
    """Return the objects whose bindings are tracked."""
    expiring = {
        name: settings
        for name, settings in (vhost.temporary or {}).items()
        if not (settings.get("exclusive") or settings.get("auto-delete") or name.startswith("amq."))
    }
    return vhost.objects | {"queue": vhost.objects["queue"] | expiring} if expiring else vhost.objects


def _add_queues_exchanges_and_policies(vhosts: State, definitions: BrokerDefinitions) -> None:
    lists: dict[str, list[Queue] | list[Exchange] | list[Policy] | None] = {
        "queue": definitions.queues,
        "exchange": definitions.exchanges,
        "policy": definitions.policies,
        "operator_policy": definitions.operator_policies,
    }
    for kind, items in lists.items():
        if items is None:
            continue
        for vhost in vhosts.values():
            vhost.objects[kind] = {}
        for item in items:
            if item.vhost in vhosts and (settings := _extract_settings(item)) is not None:
                vhosts[item.vhost].objects[kind][item.name] = settings


def _extract_settings(item: Queue | Exchange | Policy) -> Settings | None:
    """Return an object's settings, or None for Warren's own objects and for built-in or auto-delete exchanges."""
    if item.name.startswith(_OWN_NAMES) or not is_storable_name(ObjectName(item.vhost, item.name)):
        return None
    if isinstance(item, Policy):
        return extract_policy_settings(msgspec.to_builtins(item))
    settings = {"type": item.type, "durable": item.durable, **item.declared_arguments}
    if isinstance(item, Exchange):
        return None if item.auto_delete or not item.name or item.name.startswith("amq.") else settings
    flags = {"exclusive": item.exclusive, "auto-delete": item.auto_delete}
    return settings | {name: True for name, is_set in flags.items() if is_set}


def _separate_temporary_queues(vhosts: State, definitions: BrokerDefinitions) -> None:
    if definitions.queues is None:
        return
    temporary = find_temporary_queues(definitions)
    for vhost, state in vhosts.items():
        queues = state.objects["queue"]
        state.temporary = {name: queues.pop(name) for name in list(queues) if (vhost, name) in temporary}


def _add_bindings(vhosts: State, definitions: BrokerDefinitions) -> None:
    if definitions.bindings is None or definitions.queues is None or definitions.exchanges is None:
        return
    found: dict[str, list[BindingKey]] = {name: [] for name in vhosts}
    objects = {name: _include_expiring_queues(vhost) for name, vhost in vhosts.items()}
    for binding in definitions.bindings:
        kind = binding.destination_type
        if binding.destination in objects.get(binding.vhost, {}).get(kind, ()):
            arguments = _encoder.encode(binding.declared_arguments).decode() if binding.declared_arguments else ""
            found[binding.vhost].append((binding.source, kind, binding.destination, binding.routing_key, arguments))
    for name, bindings in found.items():
        vhosts[name].bindings = sorted(key for key in bindings if not key[0].startswith(_OWN_NAMES))


def _keep_bindings_of_down_queues(vhosts: State, definitions: BrokerDefinitions, previous: State) -> None:
    """RabbitMQ 3.10 doesn't list a classic queue's bindings while its node is down."""
    down = {(queue.vhost, "queue", queue.name) for queue in definitions.queues or () if queue.state == "down"}
    for name in {vhost for vhost, _, _ in down} & vhosts.keys() & previous.keys():
        listed = vhosts[name].bindings
        if listed is not None:
            hidden = (key for key in previous[name].bindings or () if (name, key[1], key[2]) in down)
            vhosts[name].bindings = sorted({*listed, *hidden})


def _add_consumers(vhosts: State, definitions: BrokerDefinitions, previous: State) -> None:
    if definitions.consumers is None or definitions.queues is None:
        return
    found: dict[str, dict[str, Consumers]] = {name: {} for name in vhosts}
    for consumer in definitions.consumers:
        vhost, queue = consumer.queue.vhost, consumer.queue.name
        client = definitions.connections.get(consumer.channel.connection_name or "")
        if vhost not in vhosts or queue not in vhosts[vhost].objects["queue"] or (client and client.is_warren):
            continue
        # RabbitMQ lists a connection later than its consumers, so this one may be a peek by Warren.
        is_unlisted = client is None and consumer.channel.connection_name and definitions.channels is not None
        if is_unlisted and queue not in (previous.get(vhost, VhostState()).consumers or ()):
            continue
        consumers = found[vhost].setdefault(queue, Consumers())
        consumers.count += 1
        if consumer.ack_required:
            user, connection = consumer.channel.user or "", consumer.channel.connection_name or ""
            timeout_ms = consumer.consumer_timeout if isinstance(consumer.consumer_timeout, int) else 0
            subscriber = Subscriber((client.name if client else "") or user, user, connection, timeout_ms)
            consumers.subscribers = sorted({*consumers.subscribers, subscriber})[:_MAX_SUBSCRIBERS]
        if client is not None and client.version:
            consumers.clients = sorted({*consumers.clients, (client.product, client.version)})
    for name, vhost_state in vhosts.items():
        # A deploy can take longer than one reading, so a queue remembers its last clients while it has none.
        for queue, old in (previous.get(name, VhostState()).consumers or {}).items():
            if queue in vhost_state.objects["queue"]:
                consumers = found[name].setdefault(queue, Consumers())
                consumers.clients = consumers.clients or old.clients
                consumers.subscribers = consumers.subscribers or old.subscribers
        vhost_state.consumers = found[name]
