"""A simulated RabbitMQ cluster on loopback. Each node serves the management API and Prometheus.

Responses are computed from the cluster's fields on each request, so a test can change them between polls. This makes it
cheap to simulate a lost node, a load balancer, or another broker's Prometheus on the same port.
"""

import json
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

PLUGINS = ("rabbitmq_management", "rabbitmq_prometheus")


@dataclass
class SimulatedQueue:
    """A queue whose published and acked messages are counted per node."""

    node: str
    ready: int = 0
    unacked: int = 0
    consumers: int = 0
    type: str = "classic"
    # Neither ready nor unacknowledged.
    held_back: int = 0
    arguments: dict[str, Any] = field(default_factory=dict)
    published: Counter[str] = field(default_factory=Counter)
    acked: Counter[str] = field(default_factory=Counter)
    # Former leaders that still report this queue.
    lingers: tuple[str, ...] = ()


@dataclass
class SimulatedNode:
    """One node. `began` is a time.monotonic() value."""

    name: str
    port: int = 0
    runs: bool = True
    began: float = field(default_factory=lambda: time.monotonic() - 7200)
    plugins: tuple[str, ...] = PLUGINS
    # The Prometheus port that the cluster advertises for this node. 0 means the node's own port.
    prometheus_port: int = 0
    asked: list[str] = field(default_factory=list)
    server: ThreadingHTTPServer | None = None

    @property
    def uptime(self) -> float:
        """The uptime in seconds."""
        return time.monotonic() - self.began

    @property
    def auth_attempts(self) -> int:
        return sum(path.startswith("/api/") for path in self.asked)


class SimulatedCluster:
    """A context manager that serves simulated nodes. `queues` is keyed by vhost and name."""

    def __init__(self, *nodes: str, name: str = "depot", version: str = "4.3.6", cluster_id: str = "") -> None:
        self.name, self.version, self.cluster_id = name, version, cluster_id
        self.nodes = {node: SimulatedNode(node) for node in nodes or ("rabbit@localhost",)}
        self.vhosts = ["/"]
        self.queues: dict[tuple[str, str], SimulatedQueue] = {}
        # Deleted queues that their nodes still report.
        self.deleted: dict[tuple[str, str], SimulatedQueue] = {}
        # Prometheus responses rotate through these nodes, regardless of the requested port.
        self.turns: list[str] = []
        self.overview: dict[str, Any] = {}
        # Overrides the response (status and body) by path prefix.
        self.refuses: dict[str, tuple[int, Any]] = {}
        self.prometheus_path = "/metrics"

    def __enter__(self) -> SimulatedCluster:
        for name in self.nodes:
            self._listen(self.nodes[name])
        return self

    def __exit__(self, *exc: object) -> None:
        for name in self.nodes:
            self.hang_up(name)

    def url(self, node: str = "") -> str:
        """Return a node's URL. Defaults to the first node."""
        one = self.nodes[node] if node else next(iter(self.nodes.values()))
        return f"http://127.0.0.1:{one.port}"

    def declare(self, name: str, node: str = "", vhost: str = "/", **fields: Any) -> SimulatedQueue:
        """Declare a queue on a node. Defaults to the first node."""
        queue = SimulatedQueue(node or next(iter(self.nodes)), **fields)
        self.queues[(vhost, name)] = queue
        if vhost not in self.vhosts:
            self.vhosts.append(vhost)
        return queue

    def stop(self, name: str) -> None:
        """Kill a node, which closes its port and loses its counters."""
        node = self.nodes[name]
        node.runs = False
        self.hang_up(name)
        for queue in self.queues.values():
            del queue.published[name], queue.acked[name]

    def start(self, name: str) -> None:
        """Restart a node on the same port."""
        node = self.nodes[name]
        node.runs, node.began = True, time.monotonic()
        self._listen(node)

    def _listen(self, node: SimulatedNode) -> None:
        cluster = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                node.asked.append(self.path)
                status, kind, body = cluster.build_response(node, self.path)
                self.send_response(status)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                # A pooled connection would outlive the node.
                self.send_header("Connection", "close")
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Suppress request logging."""

        node.server = ThreadingHTTPServer(("127.0.0.1", node.port), Handler)
        node.port = node.server.server_address[1]
        threading.Thread(target=node.server.serve_forever, args=(0.01,), daemon=True).start()

    def hang_up(self, name: str) -> None:
        """Close a node's port, while the cluster still reports it as running."""
        node = self.nodes[name]
        if node.server is not None:
            node.server.shutdown()
            node.server.server_close()
            node.server = None

    def build_response(self, node: SimulatedNode, target: str) -> tuple[int, str, bytes]:
        """Return the status, content type and body for a request to a node."""
        for beginning, (status, refusal) in self.refuses.items():
            if target.startswith(beginning):
                return status, "application/json", json.dumps(refusal).encode()
        parts = urlsplit(target)
        if parts.path in {self.prometheus_path, f"{self.prometheus_path}/detailed"}:
            if "rabbitmq_prometheus" not in node.plugins:
                return 404, "text/plain", b""
            if self.turns:
                self.turns.append(self.turns.pop(0))
                node = self.nodes[self.turns[-1]]
            families = parse_qs(parts.query).get("family", [])
            plain = parts.path == self.prometheus_path
            return 200, "text/plain; version=0.0.4", self._render_metrics(node, families, plain=plain).encode()
        found = self._build_api_response([unquote(one) for one in parts.path.split("/")[2:]], node)
        status = 404 if found is None else 200
        return (
            status,
            "application/json",
            json.dumps(found or ({"error": "Not Found"} if found is None else [])).encode(),
        )

    def _render_metrics(self, node: SimulatedNode, families: list[str], *, plain: bool) -> str:
        cluster = f'rabbitmq_cluster="{self.name}",rabbitmq_cluster_permanent_id="{self.cluster_id}"'
        lines = [f'rabbitmq_identity_info{{rabbitmq_node="{node.name}",{cluster}}} 1']
        if "auth_attempt_metrics" in families:
            lines.append(f'rabbitmq_detailed_auth_attempts_total{{protocol="http"}} {node.auth_attempts}')
        if plain:
            published = sum(queue.published[node.name] for queue in self.queues.values())
            lines += [
                f"rabbitmq_erlang_uptime_seconds {node.uptime}",
                "rabbitmq_connections 1",
                "rabbitmq_channels 1",
                f'rabbitmq_global_messages_received_total{{protocol="amqp091"}} {published}',
            ]
        tell: dict[str, Callable[[SimulatedNode], Iterator[str]]] = {
            "queue_coarse_metrics": self._render_depths,
            "queue_consumer_count": self._render_consumer_counts,
            "queue_metrics": self._render_consumer_counts,
            "queue_delivery_metrics": self._render_deliveries,
            "queue_exchange_metrics": self._render_queue_publishes,
            "exchange_metrics": self._render_exchange_publishes,
            "vhost_status": self._render_vhost_status,
        }
        for family in families:
            lines += tell.get(family, lambda _: iter(()))(node)
        return "\n".join(lines) + "\n"

    def _iter_led_queues(self, node: SimulatedNode) -> Iterator[tuple[str, SimulatedQueue]]:
        for (vhost, name), queue in (self.queues | self.deleted).items():
            if node.name in {queue.node, *queue.lingers}:
                yield f'vhost="{vhost}",queue="{name}"', queue

    def _render_depths(self, node: SimulatedNode) -> Iterator[str]:
        for labels, queue in self._iter_led_queues(node):
            yield f"rabbitmq_detailed_queue_messages_ready{{{labels}}} {queue.ready}"
            yield f"rabbitmq_detailed_queue_messages_unacked{{{labels}}} {queue.unacked}"
            yield f"rabbitmq_detailed_queue_messages{{{labels}}} {queue.ready + queue.unacked + queue.held_back}"

    def _render_consumer_counts(self, node: SimulatedNode) -> Iterator[str]:
        for labels, queue in self._iter_led_queues(node):
            yield f"rabbitmq_detailed_queue_consumers{{{labels}}} {queue.consumers}"

    def _render_deliveries(self, node: SimulatedNode) -> Iterator[str]:
        for (vhost, name), queue in self.queues.items():
            if queue.acked[node.name]:
                labels = f'vhost="{vhost}",queue="{name}"'
                yield f"rabbitmq_detailed_queue_messages_delivered_ack_total{{{labels}}} {queue.acked[node.name]}"
                yield f"rabbitmq_detailed_queue_messages_acked_total{{{labels}}} {queue.acked[node.name]}"

    def _render_queue_publishes(self, node: SimulatedNode) -> Iterator[str]:
        for (vhost, name), queue in self.queues.items():
            if queue.published[node.name]:
                labels = f'vhost="{vhost}",queue="{name}",exchange=""'
                count = queue.published[node.name]
                yield f"rabbitmq_detailed_queue_exchange_messages_published_total{{{labels}}} {count}"

    def _render_exchange_publishes(self, node: SimulatedNode) -> Iterator[str]:
        for vhost in self.vhosts:
            sent = sum(queue.published[node.name] for (home, _), queue in self.queues.items() if home == vhost)
            if sent:
                yield f'rabbitmq_detailed_exchange_messages_published_total{{vhost="{vhost}",exchange=""}} {sent}'

    def _render_vhost_status(self, _: SimulatedNode) -> Iterator[str]:
        for vhost in self.vhosts:
            yield f'rabbitmq_cluster_vhost_status{{vhost="{vhost}"}} 1'

    def _build_api_response(self, segments: list[str], node: SimulatedNode) -> Any:
        told: dict[str, Callable[[], Any]] = {
            "whoami": lambda: {"name": "warren", "tags": ["monitoring"]},
            "auth": lambda: [{"protocol": "http", "auth_attempts": self.nodes[segments[2]].auth_attempts}],
            "cluster-name": lambda: {"name": self.name},
            "overview": lambda: self._build_overview(node) | self.overview,
            "nodes": lambda: [self._serialize_node(one) for one in self.nodes.values()],
            "feature-flags": lambda: [{"name": "rabbitmq_4.0.0", "state": "enabled"}],
            "vhosts": lambda: [{"name": vhost} for vhost in self.vhosts],
            "exchanges": lambda: [{"name": "", "vhost": vhost, "type": "direct"} for vhost in self.vhosts],
            "queues": lambda: [
                self._serialize_queue(vhost, name, queue) for (vhost, name), queue in self.queues.items()
            ],
            **dict.fromkeys(("policies", "operator-policies", "bindings", "consumers", "channels"), list),
        }
        return told[segments[0]]() if segments and segments[0] in told else None

    def _build_overview(self, node: SimulatedNode) -> dict[str, Any]:
        listeners = []
        for one in self.nodes.values():
            if not one.runs:
                continue
            where = {"node": one.name, "ip_address": "127.0.0.1"}
            listeners.append({**where, "protocol": "http", "port": one.port})
            if "rabbitmq_prometheus" in one.plugins:
                listeners.append({**where, "protocol": "http/prometheus", "port": one.prometheus_port or one.port})
        queues = self.queues.values()
        return {
            "rabbitmq_version": self.version,
            "cluster_name": self.name,
            "node": node.name,
            "rates_mode": "basic",
            "disable_stats": False,
            "listeners": listeners,
            "object_totals": {"connections": 1, "channels": 1, "exchanges": 1, "queues": len(queues), "consumers": 0},
            "queue_totals": {
                "messages_ready": sum(queue.ready for queue in queues),
                "messages_unacknowledged": sum(queue.unacked for queue in queues),
            },
            "message_stats": {"publish": sum(sum(queue.published.values()) for queue in queues)},
        }

    def _serialize_node(self, node: SimulatedNode) -> dict[str, Any]:
        if not node.runs:
            return {"name": node.name, "type": "disc", "running": False}
        return {
            "name": node.name,
            "type": "disc",
            "running": True,
            "uptime": int(node.uptime * 1000),
            "mem_alarm": False,
            "disk_free_alarm": False,
            "partitions": [],
            "rates_mode": "basic",
            "enabled_plugins": list(node.plugins),
        }

    def _serialize_queue(self, vhost: str, name: str, queue: SimulatedQueue) -> dict[str, Any]:
        there = self.nodes[queue.node].runs
        declared = {
            "name": name,
            "vhost": vhost,
            "type": queue.type,
            "durable": True,
            "arguments": queue.arguments,
            "node": queue.node,
            "state": "running" if there else "down",
        }
        if not there:
            return declared
        return declared | {
            "messages": queue.ready + queue.unacked + queue.held_back,
            "messages_ready": queue.ready,
            "messages_unacknowledged": queue.unacked,
            "consumers": queue.consumers,
            "message_stats": {
                "publish": sum(queue.published.values()),
                "deliver_get": sum(queue.acked.values()),
                "ack": sum(queue.acked.values()),
            },
        }


@contextmanager
def simulated_cluster(*nodes: str, **fields: Any) -> Iterator[SimulatedCluster]:
    """Run a simulated cluster inside the block."""
    with SimulatedCluster(*nodes, **fields) as cluster:
        yield cluster
