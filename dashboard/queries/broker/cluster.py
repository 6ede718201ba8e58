"""What a cluster and its nodes are asked when somebody opens their pages: health checks, features, memory."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from brokers.rabbitmq.cluster import HEALTH_CHECKS, AuthAttempts, DeprecatedFeature, HealthCheck, NodeDetail
from brokers.rabbitmq.errors import AnswerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import FeatureFlag, Listener, Node
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.models import Broker
from dashboard import formats


@dataclass(frozen=True, slots=True)
class Features:
    """Feature flags, and deprecated features in use (None before 3.13). `problem` says why they are unknown."""

    enabled: tuple[FeatureFlag, ...] = ()
    not_enabled: tuple[FeatureFlag, ...] = ()
    deprecated: list[DeprecatedFeature] | None = None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class ClusterPage:
    """`checks` are by what was checked, failed ones first; `checked_on` is the node that ran them."""

    nodes: list[Node]
    checked_on: str
    checks: list[tuple[str, HealthCheck]]
    features: Features


@dataclass(frozen=True, slots=True)
class NodePage:
    """`memory` has kind, size and percent."""

    node: NodeDetail
    facts: list[tuple[str, str]]
    memory: list[tuple[str, str, str]]
    listeners: list[Listener]
    attempts: list[AuthAttempts]


def cluster_page(broker: Broker) -> ClusterPage:
    """Ask a broker. Raises BrokerError and SealedError."""
    api = _as_watcher(broker)
    checks = [(title, check) for address, title in HEALTH_CHECKS.items() if (check := api.health_check(address))]
    # The live Health card already shows that there are no alarms.
    checks = [(title, check) for title, check in checks if title != HEALTH_CHECKS["alarms"] or check.status != "ok"]
    checks.sort(key=lambda item: item[1].status == "ok")
    return ClusterPage(api.nodes(), api.overview().node or "", checks, _features(broker))


def node_page(broker: Broker, name: str) -> NodePage | None:
    """Ask a node; None where the cluster has no such node. Raises BrokerError and SealedError."""
    api = _as_watcher(broker)
    listed = next((node for node in api.nodes() if node.name == name), None)
    if listed is None:
        return None
    if not listed.running:
        return NodePage(NodeDetail(running=False), [], [], [], [])
    node = api.node(name)
    kinds = node.memory_by_kind()
    total = sum(size for _, size in kinds)
    return NodePage(
        node,
        _facts(node),
        [(kind, formats.size(size), f"{100 * size / total:.1f}") for kind, size in kinds],
        [listener for listener in api.overview().listeners or () if listener.node == name],
        api.auth_attempts(name),
    )


def _as_watcher(broker: Broker) -> Management:
    clients = http_clients(broker)
    return Management(clients.endpoint, client=clients.patient)


def _features(broker: Broker) -> Features:
    """Query as the management user, because some versions list features only for administrators."""
    client = acting_client(broker)
    api = Management(client.endpoint, client=client)
    try:
        flags, deprecated = api.feature_flags(), api.deprecated_features_in_use()
    except AnswerError as error:
        return Features(problem=error.sentence)
    enabled = tuple(flag for flag in flags if flag.state == "enabled")
    return Features(enabled, tuple(flag for flag in flags if flag.state != "enabled"), deprecated)


def _facts(node: NodeDetail) -> list[tuple[str, str]]:
    def figures(text: str, write: Callable[[float], str], *values: float | None) -> str:
        return text.format(*(write(math.nan if value is None else value) for value in values))

    facts = [
        ("Memory", figures("{}, alarm at {}", formats.size, node.mem_used, node.mem_limit)),
        ("Free disk", figures("{}, alarm below {}", formats.size, node.disk_free, node.disk_free_limit)),
        ("File descriptors", figures("{} of {}", formats.count, node.fd_used, node.fd_total)),
        ("Erlang processes", figures("{} of {}", formats.count, node.proc_used, node.proc_total)),
        ("Run queue", figures("{}", formats.count, node.run_queue)),
        ("Cores", figures("{}", formats.count, node.processors)),
        ("Uptime", figures("{}", formats.duration, node.uptime and node.uptime / 1000)),
        ("Partitioned from", ", ".join(node.partitions)),
        ("Data directory", node.db_dir),
        ("Configuration", ", ".join(node.config_files)),
        ("Logs", ", ".join(node.log_files)),
    ]
    return [(label, text) for label, text in facts if text]
