"""Fetches health checks, feature flags and memory details for the cluster and node pages."""

import math
from collections.abc import Callable
from dataclasses import dataclass

from brokers.cluster.restart_check import CATCH_UP_MS, RestartCheck, check_restarts
from brokers.core import clock
from brokers.core.text import formats
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import HEALTH_CHECKS, AuthAttempts, DeprecatedFeature, HealthCheck, NodeDetail
from brokers.rabbitmq.management.structs import FeatureFlag, Listener, Node
from brokers.registry.connections import get_api_as_management_user, get_http_clients
from brokers.registry.models import Broker
from brokers.status.loss_evidence import REJOINS


@dataclass(frozen=True, slots=True)
class Features:
    """A cluster's feature flags and the deprecated features that it uses.

    `deprecated` is None before RabbitMQ 3.13. `problem` is the error message if the request failed.
    """

    enabled: tuple[FeatureFlag, ...] = ()
    not_enabled: tuple[FeatureFlag, ...] = ()
    deprecated: list[DeprecatedFeature] | None = None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class ClusterPage:
    """`checks` holds (title, result) pairs, with failed checks first. `checked_on` is the node that ran them."""

    nodes: list[Node]
    checked_on: str
    checks: list[tuple[str, HealthCheck]]
    features: Features


@dataclass(frozen=True, slots=True)
class NodePage:
    """The data for the node page. Each entry in `memory` is a (category, size, percent) tuple."""

    node: NodeDetail
    facts: list[tuple[str, str]]
    memory: list[tuple[str, str, str]]
    listeners: list[Listener]
    attempts: list[AuthAttempts]


def fetch_cluster_page(broker: Broker) -> ClusterPage:
    """Fetch the cluster's nodes, health checks and features. Raises BrokerError or DecryptionError."""
    api = _create_management_api_client(broker)
    checks = [(title, check) for address, title in HEALTH_CHECKS.items() if (check := api.run_health_check(address))]
    # The live Health card already shows that there are no alarms.
    checks = [(title, check) for title, check in checks if title != HEALTH_CHECKS["alarms"] or check.status != "ok"]
    checks.sort(key=lambda item: item[1].status == "ok")
    return ClusterPage(
        api.list_nodes(), api.fetch_overview().node or "", checks, _fetch_flags_and_deprecated_features(broker)
    )


def fetch_restart_checks(broker: Broker, *, allow_unreplicated: bool = False) -> list[RestartCheck]:
    """Raises BrokerError or DecryptionError."""
    return check_restarts(
        _create_management_api_client(broker), _list_recently_away(broker.pk), allow_unreplicated=allow_unreplicated
    )


def fetch_node_page(broker: Broker, name: str) -> NodePage | None:
    """Fetch a node's details, or return None if there is no such node. Raises BrokerError or DecryptionError."""
    api = _create_management_api_client(broker)
    listed = next((node for node in api.list_nodes() if node.name == name), None)
    if listed is None:
        return None
    if not listed.running:
        return NodePage(NodeDetail(running=False), [], [], [], [])
    node = api.fetch_node(name)
    kinds = node.group_memory_by_category()
    total = sum(size for _, size in kinds)
    return NodePage(
        node,
        _list_node_details(node),
        [(kind, formats.format_size(size), f"{100 * size / total:.1f}") for kind, size in kinds],
        [listener for listener in api.fetch_overview().listeners or () if listener.node == name],
        api.list_auth_attempts(name),
    )


def _create_management_api_client(broker: Broker) -> Management:
    return get_http_clients(broker).patient_api


def _fetch_flags_and_deprecated_features(broker: Broker) -> Features:
    """This uses the management user, because some RabbitMQ versions list features only for administrators."""
    api = get_api_as_management_user(broker)
    try:
        flags, deprecated = api.list_feature_flags(), api.list_deprecated_features_in_use()
    except ResponseError as error:
        return Features(problem=error.detail)
    enabled = tuple(flag for flag in flags if flag.state == "enabled")
    return Features(enabled, tuple(flag for flag in flags if flag.state != "enabled"), deprecated)


def _list_node_details(node: NodeDetail) -> list[tuple[str, str]]:
    def format_values(text: str, write: Callable[[float], str], *values: float | None) -> str:
        return text.format(*(write(math.nan if value is None else value) for value in values))

    facts = [
        ("Memory", format_values("{}, alarm at {}", formats.format_size, node.mem_used, node.mem_limit)),
        ("Free disk", format_values("{}, alarm below {}", formats.format_size, node.disk_free, node.disk_free_limit)),
        ("File descriptors", format_values("{} of {}", formats.format_count, node.fd_used, node.fd_total)),
        ("Erlang processes", format_values("{} of {}", formats.format_count, node.proc_used, node.proc_total)),
        ("Run queue", format_values("{}", formats.format_count, node.run_queue)),
        ("Cores", format_values("{}", formats.format_count, node.processors)),
        ("Uptime", format_values("{}", formats.format_duration, node.uptime and node.uptime / 1000)),
        ("Partitioned from", ", ".join(node.partitions)),
        ("Data directory", node.db_dir),
        ("Configuration", ", ".join(node.config_files)),
        ("Logs", ", ".join(node.log_files)),
    ]
    return [(label, text) for label, text in facts if text]


def _list_recently_away(broker_id: int) -> set[str]:
    """Return the nodes that recent polls found down or returning. An uptime doesn't show a healed partition."""
    since_ms = clock.now_ms() - CATCH_UP_MS
    away = set()
    if (snapshot := get_latest_snapshot(broker_id)) and snapshot.at_ms >= since_ms:
        table = snapshot.table(Kind.NODE)
        away = {node.name for node in table.objects if table.get_value(node.slot, "running") == 0}
    events = BrokerEvent.objects.filter(broker_id=broker_id, kind__in=REJOINS, at_ms__gte=since_ms)
    return away.union(events.values_list("node", flat=True))
