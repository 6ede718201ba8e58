"""Checks the configuration of a broker's queues, policies and clients, and recommends improvements."""

import math
from collections.abc import Sequence

import numpy as np

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.detection.advice.fixes import build_fix_links
from brokers.detection.advice.text import describe_advice
from brokers.detection.analysis.queue_groups import group_rows_by_vhost
from brokers.detection.clients.reading import get_api
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.faults import ADVICE_PREFIX
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.metrics.read import read_metrics
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.dead_letter_overrides import load_vhost_overrides
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.registry.models import Broker
from brokers.topology.advice import Advice, AdviceItem, get_topology_advice
from brokers.topology.clients import Client, fetch_clients
from brokers.topology.live_advice import LiveMetrics, get_advice_from_live_metrics
from brokers.topology.reading import Topology, fetch_topology

# The median of five minutes ignores a deploy, after which all clients connect at once.
_MINUTES = 5
_KINDS = {
    Advice.IDLE_POLICY: "policy",
    Advice.MIRRORED: "policy",
    Advice.UNLIMITED_PREFETCH: "client",
    Advice.TRANSIENT: "vhost",
    Advice.CONNECTION_CHURN: "broker",
    Advice.UNSUPPORTED: "broker",
}


def collect_configuration_advice(context: Context) -> Result:
    """Return configuration advice for every vhost that Warren can read. Raises BrokerError."""
    broker = context.broker
    now_ms = context.now_ms
    snapshot = context.snapshot
    result = Result()
    clients: dict[str, list[Client]] = {}
    for client in fetch_clients(get_api(broker)):
        clients.setdefault(client.vhost, []).append(client)
    queues = snapshot.table(Kind.QUEUE)
    rows, nodes = group_rows_by_vhost(snapshot, range(len(queues.objects))), len(snapshot.table(Kind.NODE).objects)
    open_rate, publish_rate = _compute_metric_medians(broker.pk, ("connection_open_rate", "publish_rate"), now_ms)
    for vhost in sorted({*rows, *(entry.name for entry in snapshot.table(Kind.VHOST).objects)}):
        try:
            topology = fetch_topology(broker, vhost)
        except NotFoundError:
            continue  # The vhost was just deleted.
        except BrokerError as error:
            result.unread_vhosts |= {vhost, ""}
            result.error = result.error or f"Vhost “{vhost}”: {error.detail}"
            continue
        ready, consumers = (
            {queues.objects[row].name: float(values[row]) for row in rows.get(vhost, ())}
            for values in (queues.get_metric_values("ready"), queues.get_metric_values("consumers"))
        )
        overrides = load_vhost_overrides(broker, vhost)
        evidence = LiveMetrics(clients.get(vhost, ()), ready, consumers, nodes, open_rate, publish_rate, overrides)
        advice = get_topology_advice(topology) + get_advice_from_live_metrics(topology, evidence)
        result.findings += [_build_finding(broker, vhost, topology, item) for item in advice]
    return result


def _build_finding(broker: Broker, vhost: str, topology: Topology, item: AdviceItem) -> Finding:
    is_shared = item.advice is Advice.IDLE_ARGUMENT and len(item.queues) > 1
    kind = _KINDS.get(item.advice, "vhost" if is_shared else "queue")
    name = item.queues[0] if kind == "queue" else {"vhost": vhost, "broker": ""}.get(kind, item.name)
    severity, title, detail = describe_advice(item)
    return Finding(
        code=ADVICE_PREFIX + item.key,
        kind=kind,
        vhost="" if kind == "broker" else vhost,
        name=name,
        severity=Severity(severity),
        title=title,
        detail=detail,
        links=tuple(build_fix_links(broker.pk, vhost, topology, item)),
    )


def _compute_metric_medians(broker_id: int, metrics: Sequence[str], now_ms: int) -> list[float]:
    series = read_metrics(
        broker_id, Kind.BROKER, [0], metrics, now_ms - _MINUTES * MINUTE_MS, now_ms, step_ms=MINUTE_MS
    )
    minutes = [series.values[name][~np.isnan(series.values[name])] for name in metrics]
    return [float(np.median(values)) if len(values) >= _MINUTES else math.nan for values in minutes]


DETECTOR = Detector(
    name="advice",
    label="Topology check",
    detect=collect_configuration_advice,
    schedule=Schedule.ROUTINE,
    source=Source.ADVICE,
)
