"""Fetches the queues, exchanges and bindings of a vhost, with their message counters."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import msgspec

from brokers.access.state import decode_response
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Overview
from brokers.rabbitmq.own_queues import is_replay_exchange, is_tap_object
from brokers.rabbitmq.permissions.decision import list_passive_declare_permissions
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.temporary_queues import classify_stored_queues, is_temporary_queue

_GET_COUNTERS: Final = ("get", "get_no_ack", "get_empty")
_QUEUE_COLUMNS: Final = ",".join(
    (
        "name,vhost,durable,exclusive,auto_delete,arguments,consumers,messages,effective_policy_definition",
        *(f"message_stats.{name}" for name in _GET_COUNTERS),
    )
)
_EXCHANGE_COLUMNS: Final = "name,vhost,arguments,message_stats.publish_in"

# The kind ("queue" or "exchange") and the name of an object.
Resource = tuple[str, str]


@dataclass(frozen=True)
class VhostObjects:
    """The queues, exchanges and bindings of a vhost.

    - `expiring`: the queues that were declared with x-expires, temporary or not.
    - `plain`: the queues that were declared without exclusive, auto-delete or x-expires. A policy may expire them.
    - `sources`: maps each queue or exchange to the exchanges that it is bound to.
    - `fallbacks`: maps each queue to its dead-letter exchange, and each exchange to its alternate exchange.
    - `dead_letter_keys`: maps each queue to its dead-letter routing key.
    - `policy_exchanges`: the dead-letter exchanges that policies set.
    - `fetched`: the queues that some client has read with basic.get.
    - `unconsumed`: the queues that have messages but no consumers.
    - `published`: the exchanges that some client has published to.
    - `counted_since_ms`: when the broker started counting messages, or None if its statistics are disabled.
    - `reports_rebinding`: whether the broker emits an event when a binding is redeclared (RabbitMQ 3.12 and later).
    - `passive_permissions`: a passive declare requires any one of these.
    """

    queues: frozenset[str] = frozenset()
    exchanges: frozenset[str] = frozenset()
    temporary: frozenset[str] = frozenset()
    expiring: frozenset[str] = frozenset()
    plain: frozenset[str] = frozenset()
    sources: Mapping[Resource, frozenset[str]] = field(default_factory=dict)
    fallbacks: Mapping[Resource, str] = field(default_factory=dict)
    dead_letter_keys: Mapping[Resource, str] = field(default_factory=dict)
    policy_exchanges: frozenset[str] = frozenset()
    fetched: frozenset[str] = frozenset()
    unconsumed: frozenset[str] = frozenset()
    published: frozenset[str] = frozenset()
    counted_since_ms: int | None = None
    reports_rebinding: bool = True
    passive_permissions: tuple[str, ...] = ()

    @cached_property
    def names(self) -> list[str]:
        """The names of all queues and exchanges, in one sorted list."""
        return sorted(self.queues | self.exchanges)

    @cached_property
    def non_temporary_object_names(self) -> frozenset[str]:
        return (self.queues - self.temporary) | self.exchanges

    @cached_property
    def temporary_by_declaration(self) -> frozenset[str]:
        return self.temporary - self.plain

    @cached_property
    def self_deleting(self) -> frozenset[str]:
        """The queues that a client may declare under another name next time, which a suggestion must allow for."""
        return self.temporary_by_declaration | self.expiring

    @cached_property
    def fixed_names(self) -> frozenset[str]:
        return (self.queues - self.self_deleting) | self.exchanges

    @cached_property
    def destinations(self) -> Mapping[str, list[Resource]]:
        """The queues and exchanges that are bound to each exchange."""
        destinations: dict[str, list[Resource]] = {}
        for resource, sources in self.sources.items():
            for source in sources:
                destinations.setdefault(source, []).append(resource)
        return destinations


class _ListedObject(msgspec.Struct, frozen=True):
    """A listed queue or exchange. Some fields are `Any`, because the API returns `[]` for an empty JSON object."""

    name: str = ""
    vhost: str = ""
    durable: Any = True
    exclusive: Any = False
    auto_delete: Any = False
    arguments: Any = None
    message_stats: Any = None
    consumers: Any = None
    messages: Any = None
    effective_policy_definition: Any = None

    @property
    def policy_exchange(self) -> str:
        policy = self.effective_policy_definition
        return str(policy.get("dead-letter-exchange", "")) if isinstance(policy, dict) else ""

    @property
    def is_plain(self) -> bool:
        return True not in (self.exclusive, self.auto_delete) and self.get_argument("x-expires") is None

    @property
    def detail(self) -> QueueDetail:
        policy = self.effective_policy_definition
        return QueueDetail(
            durable=self.durable is not False,
            exclusive=self.exclusive is True,
            auto_delete=self.auto_delete is True,
            arguments=self.arguments if isinstance(self.arguments, dict) else {},
            effective_policy=policy if isinstance(policy, dict) else {},
        )

    def get_argument(self, name: str) -> object:
        return self.arguments.get(name) if isinstance(self.arguments, dict) else None

    def has_nonzero_counter(self, *counters: str) -> bool:
        return isinstance(self.message_stats, dict) and any(self.message_stats.get(name) for name in counters)


def read_vhost_objects(broker: Broker, vhost: str, now_ms: int) -> dict[str, VhostObjects]:
    """Fetch the objects of one vhost, or of all if `vhost` is empty, keyed by vhost. Raises BrokerError."""
    api = get_api_as_management_user(broker)
    queues = _fetch_objects_by_vhost(api, "queues", vhost, _QUEUE_COLUMNS)
    exchanges = _fetch_objects_by_vhost(api, "exchanges", vhost, _EXCHANGE_COLUMNS)
    sources: dict[str, dict[Resource, set[str]]] = defaultdict(lambda: defaultdict(set))
    for binding in api.list_bindings(vhost or None):
        if binding.source and not is_replay_exchange(binding.source):
            sources[binding.vhost][binding.destination_type, binding.destination].add(binding.source)
    overview = api.fetch_overview()
    since_ms = _fetch_last_node_start_ms(api, overview, now_ms)
    return {
        name: VhostObjects(
            queues=frozenset(queue.name for queue in queues[name]),
            exchanges=frozenset(exchange.name or DEFAULT_EXCHANGE for exchange in exchanges[name]),
            temporary=_select_temporary_queues(broker, name, queues[name]),
            expiring=frozenset(queue.name for queue in queues[name] if queue.get_argument("x-expires") is not None),
            plain=frozenset(queue.name for queue in queues[name] if queue.is_plain),
            sources={resource: frozenset(names) for resource, names in sources[name].items()},
            fallbacks={
                **_find_names_in_argument("queue", queues[name], "x-dead-letter-exchange"),
                **_find_names_in_argument("exchange", exchanges[name], "alternate-exchange"),
            },
            dead_letter_keys=_find_names_in_argument("queue", queues[name], "x-dead-letter-routing-key"),
            policy_exchanges=frozenset(queue.policy_exchange for queue in queues[name]),
            fetched=frozenset(queue.name for queue in queues[name] if queue.has_nonzero_counter(*_GET_COUNTERS)),
            unconsumed=frozenset(queue.name for queue in queues[name] if queue.messages and not queue.consumers),
            published=frozenset(
                one.name or DEFAULT_EXCHANGE for one in exchanges[name] if one.has_nonzero_counter("publish_in")
            ),
            counted_since_ms=since_ms,
            reports_rebinding=parse_major_minor_version(overview.rabbitmq_version or "") >= (3, 12),
            passive_permissions=list_passive_declare_permissions(overview.rabbitmq_version or ""),
        )
        for name in list(exchanges)
    }


def _select_temporary_queues(broker: Broker, vhost: str, queues: list[_ListedObject]) -> frozenset[str]:
    # The queue list doesn't show whether a policy is a catch-all, but the stored settings do.
    expiring = (
        one.name for one in queues if "expires" in one.detail.effective_policy and "\x00" not in vhost + one.name
    )
    stored = classify_stored_queues(broker.pk, vhost, expiring)
    return frozenset(one.name for one in queues if stored.get(one.name) or is_temporary_queue(one.name, one.detail))


def _fetch_objects_by_vhost(api: Management, kind: str, vhost: str, columns: str) -> dict[str, list[_ListedObject]]:
    answer = api.get([kind, vhost] if vhost else [kind], {"columns": columns})
    by_vhost = defaultdict[str, list[_ListedObject]](list)
    for listed in decode_response(api, answer, list[_ListedObject]):
        if not is_tap_object(listed.name) and (kind == "queues" or not is_replay_exchange(listed.name)):
            by_vhost[listed.vhost].append(listed)
    return by_vhost


def _find_names_in_argument(kind: str, objects: Iterable[_ListedObject], argument: str) -> dict[Resource, str]:
    values = ((listed.name, listed.get_argument(argument)) for listed in objects)
    return {(kind, name): value or DEFAULT_EXCHANGE for name, value in values if isinstance(value, str)}


def _fetch_last_node_start_ms(api: Management, overview: Overview, now_ms: int) -> int | None:
    """Return since when all nodes have been counting messages, or None if unknown. A restart resets the counters."""
    uptimes = [node.uptime for node in api.list_nodes()]
    if overview.disable_stats or overview.rates_mode in {None, "none"} or not uptimes or None in uptimes:
        return None
    return now_ms - min(int(uptime or 0) for uptime in uptimes)
