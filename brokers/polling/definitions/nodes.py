"""Converts a broker's node list to the details stored in the registry."""

from collections.abc import Mapping

import msgspec

from brokers.core import clock
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Node
from brokers.registry.details import NodeDetail
from brokers.registry.slots import KnownObject, ObjectName


def encode_node_details(
    declared: BrokerDefinitions, before: Mapping[ObjectName, KnownObject]
) -> dict[ObjectName, bytes]:
    nodes = {ObjectName("", node.name): node for node in declared.nodes or () if node.name}
    return {name: msgspec.json.encode(_build_detail(node, declared, before.get(name))) for name, node in nodes.items()}


def _build_detail(node: Node, declared: BrokerDefinitions, stored: KnownObject | None) -> NodeDetail:
    overview = declared.overview
    # Before 4.3, the node list has no versions. The overview has them for the responding node.
    here = overview if overview is not None and overview.node == node.name else None
    drained_ms = msgspec.json.decode(stored.detail, type=NodeDetail).drained_ms if stored else None
    return NodeDetail(
        type=node.type,
        rabbitmq_version=node.rabbitmq_version or (here.rabbitmq_version if here else None),
        erlang_version=node.erlang_version or (here.erlang_version if here else None),
        plugins=tuple(sorted(node.enabled_plugins or ())),
        partitions=tuple(sorted(node.partitions or ())),
        drained_ms=(drained_ms or clock.now_ms()) if node.being_drained else None,
    )
