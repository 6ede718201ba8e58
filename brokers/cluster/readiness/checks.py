"""Finds the objects and clients that a RabbitMQ upgrade affects."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from brokers.cluster.readiness import changes
from brokers.cluster.readiness.changes import Change, UpgradeEffect
from brokers.cluster.readiness.inventory import Connection, Inventory
from brokers.cluster.readiness.releases import Release
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.libraries import celery
from brokers.rabbitmq.management.structs import Node, Policy, Queue
from brokers.rabbitmq.policies.policy import find_matching_policy, get_effective_value, merge_policy_definitions
from brokers.rabbitmq.versions import parse_major_minor_version

_MIN_FRAME: Final = 8192
_MAX_WILDCARDS: Final = 2
_DELAYED_PLUGIN: Final = "rabbitmq_delayed_message_exchange"
# RabbitMQ's MQTT and STOMP plugins declare these queues, and adapt them in each version.
_PLUGIN_QUEUES: Final = ("mqtt-subscription-", "stomp-subscription-")
_BUNDLED_PLUGINS: Final = frozenset(
    f"rabbitmq_{name}"
    for line in (
        "amqp1_0 auth_backend_cache auth_backend_http auth_backend_internal_loopback auth_backend_ldap",
        "auth_backend_oauth2 auth_mechanism_ssl aws consistent_hash_exchange event_exchange exchange_federation",
        "federation federation_common federation_management federation_prometheus jms_topic_exchange management",
        "management_agent mqtt peer_discovery_aws peer_discovery_common peer_discovery_consul peer_discovery_etcd",
        "peer_discovery_k8s prometheus queue_federation random_exchange recent_history_exchange sharding shovel",
        "shovel_management shovel_prometheus stomp stream stream_management top tracing trust_store web_dispatch",
        "web_mqtt web_mqtt_examples web_stomp web_stomp_examples",
    )
    for name in line.split()
)


class AffectedKind(StrEnum):
    """The type of an object that an upgrade affects."""

    NODE = "node"
    FEATURE_FLAG = "feature_flag"
    PLUGIN = "plugin"
    QUEUE = "queue"
    EXCHANGE = "exchange"
    BINDING = "binding"
    POLICY = "policy"
    OPERATOR_POLICY = "operator_policy"
    CLIENT = "client"


@dataclass(frozen=True, slots=True, order=True)
class AffectedObject:
    """An object with a setting that an upgrade affects. `vhost` is empty for broker-wide objects."""

    kind: AffectedKind
    vhost: str
    name: str
    detail: str = ""


_Matches = Iterator[tuple[Change, AffectedObject]]


def find_affected_objects(inventory: Inventory, target: Release) -> dict[Change, list[AffectedObject]]:
    """Return the affected objects for each change, most severe change first."""
    found: dict[Change, list[AffectedObject]] = defaultdict(list)
    for check in (_check_nodes, _check_feature_flags, _check_queues, _check_policies, _check_routing, _check_clients):
        for change, affected in check(inventory):
            if change.applies_to_upgrade(inventory.release, target):
                found[change].append(affected)
    order = sorted(found, key=lambda change: (list(UpgradeEffect).index(change.effect), change.since, change.key))
    return {change: sorted(found[change]) for change in order}


def _check_nodes(inventory: Inventory) -> _Matches:
    newest = max((parse_major_minor_version(node.version) for node in inventory.nodes), default=())
    uses_khepri = any(flag.name == "khepri_db" and flag.state == "enabled" for flag in inventory.flags)
    for node in inventory.nodes:
        is_outdated = () < parse_major_minor_version(node.version) < newest
        matches = (
            (changes.NODE_UNHEALTHY, _describe_node_problems(node)),
            (changes.MIXED_VERSIONS, is_outdated and f"RabbitMQ {node.version}"),
            (changes.RAM_NODE, node.type == "ram" and "RAM node"),
            (changes.TWO_NODES, len(inventory.nodes) == 2 and not uses_khepri and "One of two nodes"),
        )
        yield from (
            (change, AffectedObject(AffectedKind.NODE, "", node.name, text)) for change, text in matches if text
        )
    for plugin in inventory.plugins - _BUNDLED_PLUGINS:
        yield changes.OTHER_PLUGIN, AffectedObject(AffectedKind.PLUGIN, "", plugin, "Enabled")
        if plugin == _DELAYED_PLUGIN:
            yield changes.DELAYED_EXCHANGE, AffectedObject(AffectedKind.PLUGIN, "", plugin, "Enabled")


def _describe_node_problems(node: Node) -> str:
    faults = {
        "not running": node.running is False,
        "maintenance mode": node.being_drained,
        "memory alarm": node.mem_alarm,
        "disk alarm": node.disk_free_alarm,
        "network partition": node.partitions,
    }
    return ", ".join(fault for fault, present in faults.items() if present).capitalize()


def _check_feature_flags(inventory: Inventory) -> _Matches:
    for flag in inventory.flags:
        affected = AffectedObject(AffectedKind.FEATURE_FLAG, "", flag.name, (flag.state or "unknown").capitalize())
        enabled = flag.state == "enabled"
        if flag.name != "khepri_db":
            if not enabled and flag.stability != "experimental":
                yield changes.FLAG_DISABLED, affected
        elif enabled and inventory.release < (4, 0):
            yield changes.EXPERIMENTAL_KHEPRI, affected
        elif not enabled and inventory.release >= (4, 2):
            # From an older version, enabling Khepri is a later step of the upgrade path.
            yield changes.KHEPRI_DISABLED, affected


def _check_queues(inventory: Inventory) -> _Matches:
    policies = {(policy.vhost, policy.name): policy.keys for policy in inventory.policies}
    operator_policies: dict[str, list[Policy]] = defaultdict(list)
    for policy in inventory.operator_policies:
        operator_policies[policy.vhost].append(policy)
    for queue in inventory.queues:
        operator = _find_operator_policy(queue, operator_policies[queue.vhost], inventory.version)
        definition = merge_policy_definitions(
            policies.get((queue.vhost, queue.policy or ""), {}), operator.keys if operator else {}
        )
        for change, detail in _check_queue(queue, definition, inventory.version):
            yield change, AffectedObject(AffectedKind.QUEUE, queue.vhost, queue.name, detail)


def _find_operator_policy(queue: Queue, candidates: list[Policy], version: str) -> Policy | None:
    if queue.operator_policy:
        return next((policy for policy in candidates if policy.name == queue.operator_policy), None)
    # Older versions omit the operator policy from a queue list without statistics.
    return (
        find_matching_policy(candidates, queue.vhost, queue.name, queue.type, version=version) if candidates else None
    )


def _check_queue(queue: Queue, definition: Mapping[str, Any], version: str) -> Iterator[tuple[Change, str]]:
    arguments, kind = queue.declared_arguments, queue.type or "classic"
    if kind == "quorum":
        yield from _check_quorum_queue(arguments, definition, version)
        return
    if "x-consumer-timeout" in arguments:
        yield changes.TIMEOUT_QUEUE, _format_settings(arguments, "x-consumer-timeout")
    elif "consumer-timeout" in definition:
        yield changes.TIMEOUT_POLICY, f"Policy “{queue.policy}”, {_format_settings(definition, 'consumer-timeout')}"
    if kind == "classic":
        yield from _check_classic_queue(queue, definition)


def _check_quorum_queue(
    arguments: Mapping[str, Any], definition: Mapping[str, Any], version: str
) -> Iterator[tuple[Change, str]]:
    limit, exchange, timeout = (
        get_effective_value(name, arguments, definition, "quorum", version)
        for name in ("delivery-limit", "dead-letter-exchange", "consumer-timeout")
    )
    if limit is None:
        fate = "No dead-letter exchange" if exchange is None else f"Dead-letters to “{exchange or 'amq.default'}”"
        yield changes.DELIVERY_LIMIT, fate
        if parse_major_minor_version(version) >= changes.DELIVERY_LIMIT.since:
            yield changes.NACK_NOT_COUNTED, "Delivery limit: 20 (default)"
    elif isinstance(limit, int) and limit >= 0:
        yield changes.NACK_NOT_COUNTED, f"Delivery limit: {limit}"
    if timeout is not None:
        yield changes.TIMEOUT_CANCELS, f"consumer-timeout: {timeout}"


def _check_classic_queue(queue: Queue, definition: Mapping[str, Any]) -> Iterator[tuple[Change, str]]:
    arguments = queue.declared_arguments
    if queue.durable is False and not queue.exclusive and not queue.name.startswith(_PLUGIN_QUEUES):
        is_celery = celery.is_control_or_event_queue(queue.name)
        yield changes.CELERY_QUEUE if is_celery else changes.TRANSIENT_QUEUE, "durable: false"
    single_replica = (definition.get("ha-mode"), definition.get("ha-params")) == ("exactly", 1)
    if "ha-mode" in definition and not single_replica and not queue.exclusive:
        yield changes.MIRRORED_QUEUE, _format_settings(definition, "ha-mode", "ha-params")
    if arguments.get("x-queue-version") == 1:
        yield changes.VERSION_1_QUEUE, _format_settings(arguments, "x-queue-version")
    if "x-queue-master-locator" in arguments:
        yield changes.LOCATOR_QUEUE, _format_settings(arguments, "x-queue-master-locator")
    if "x-queue-mode" in arguments:
        yield changes.LAZY_MODE, _format_settings(arguments, "x-queue-mode")


def _check_policies(inventory: Inventory) -> _Matches:
    for kind, policies in (
        (AffectedKind.POLICY, inventory.policies),
        (AffectedKind.OPERATOR_POLICY, inventory.operator_policies),
    ):
        for policy in policies:
            for change, keys in _check_policy(policy):
                yield change, AffectedObject(kind, policy.vhost, policy.name, _format_settings(policy.keys, *keys))


def _check_policy(policy: Policy) -> Iterator[tuple[Change, list[str]]]:
    if mirroring := sorted(key for key in policy.keys if key.startswith("ha-")):
        yield changes.MIRRORING_POLICY, mirroring
    if "queue-master-locator" in policy.keys:
        yield changes.LOCATOR_POLICY, ["queue-master-locator"]
    if "queue-mode" in policy.keys:
        yield changes.LAZY_MODE, ["queue-mode"]
    if policy.keys.get("queue-version") == 1:
        yield changes.VERSION_1_POLICY, ["queue-version"]


def _check_routing(inventory: Inventory) -> _Matches:
    topics = {(exchange.vhost, exchange.name) for exchange in inventory.exchanges if exchange.type == "topic"}
    for exchange in inventory.exchanges:
        if exchange.type == "x-delayed-message":
            affected = AffectedObject(AffectedKind.EXCHANGE, exchange.vhost, exchange.name, exchange.type)
            yield changes.DELAYED_EXCHANGE, affected
    for binding in inventory.bindings:
        if (binding.vhost, binding.source) in topics and binding.routing_key.split(".").count("#") > _MAX_WILDCARDS:
            detail = f"Key “{binding.routing_key}” to {binding.destination_type} “{binding.destination}”"
            yield changes.WILDCARD_BINDING, AffectedObject(AffectedKind.BINDING, binding.vhost, binding.source, detail)


def _check_clients(inventory: Inventory) -> _Matches:
    """Yield the affected clients. A client's connections that have the same problem are reported together."""
    groups: dict[tuple[Change, str, str, str], set[str]] = defaultdict(set)
    for change, connection, setting in _check_connections(inventory):
        client = connection.client_provided_name or connection.user or connection.name
        detail = ", ".join(filter(None, [setting, " ".join(connection.client_product_and_version).strip()]))
        groups[change, connection.vhost, client, detail].add(connection.name)
    for (change, vhost, client, detail), names in groups.items():
        count = format_count_with_noun(len(names), "connection")
        yield change, AffectedObject(AffectedKind.CLIENT, vhost, client, f"{detail}, {count}")


def _check_connections(inventory: Inventory) -> Iterator[tuple[Change, Connection, str]]:
    by_name = {connection.name: connection for connection in inventory.connections}
    for connection in inventory.connections:
        if connection.protocol_name.endswith("AMQP 1.0"):
            yield changes.AMQP_1_CLIENT, connection, connection.protocol_name
        elif connection.protocol_name.startswith("AMQP 0") and 0 < (connection.frame_max or 0) < _MIN_FRAME:
            yield changes.SMALL_FRAME, connection, f"frame_max: {connection.frame_max}"
    for channel in inventory.channels:
        if channel.global_prefetch_count and channel.connection in by_name:
            setting = f"Global prefetch: {channel.global_prefetch_count}"
            yield changes.GLOBAL_PREFETCH, by_name[channel.connection], setting
    quorum = {(queue.vhost, queue.name) for queue in inventory.queues if queue.type == "quorum"}
    for consumer in inventory.consumers:
        owner, queue = by_name.get(consumer.channel.connection_name or ""), consumer.queue
        if owner and "x-consumer-timeout" in (consumer.arguments or ()) and (queue.vhost, queue.name) not in quorum:
            yield changes.TIMEOUT_CONSUMER, owner, f"Queue “{queue.name}”"


def _format_settings(settings: Mapping[str, Any], *keys: str) -> str:
    return ", ".join(f"{key}: {settings[key]}" for key in keys if key in settings)
