"""Recommends a dead-letter route for queues that would otherwise lose messages at their delivery limit."""

from django.urls import reverse

from brokers.core.clock import MINUTE_MS
from brokers.core.object_cache import cache_per_object
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.queues import get_dead_letter_settings
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.details import NodeDetail, decode_queue_detail
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.details import decode_object_detail


def recommend_dead_letter_routes(context: Context) -> Result:
    """Return one recommendation per vhost."""
    snapshot = context.snapshot
    nodes = (decode_object_detail(node.detail, NodeDetail) for node in snapshot.table(Kind.NODE).objects)
    version = next((node.rabbitmq_version for node in nodes if node.rabbitmq_version), "")
    by_vhost: dict[str, list[str]] = {}
    for queue in snapshot.table(Kind.QUEUE).objects:
        if _needs_route(queue.detail, version) and not is_known_as_temporary(queue):
            by_vhost.setdefault(queue.vhost, []).append(queue.name)
    findings = [_build_finding(snapshot.broker_id, vhost, sorted(names)) for vhost, names in by_vhost.items()]
    return Result(findings, every_ms=MINUTE_MS)


@cache_per_object
def _needs_route(raw: bytes, version: str) -> bool:
    detail = decode_queue_detail(raw)
    settings = get_dead_letter_settings("", detail.arguments, detail.effective_policy, detail.type, version=version)
    return settings.exchange is None and Reason.DELIVERY_LIMIT in settings.reasons and not detail.is_dead_letter_queue


def _build_finding(broker_id: int, vhost: str, names: list[str]) -> Finding:
    url = reverse("pages:retry", args=[broker_id], query={"vhost": vhost, "queue": names[0]})
    return Finding(
        code="no_dead_letter_route",
        kind="vhost",
        vhost=vhost,
        name=vhost,
        severity=Severity.NOTICE,
        title="Delivery limit without a dead-letter route",
        detail=f"{format_quantity(len(names), 'quorum queue')} will discard any message that is requeued too often: "
        f"{format_names(names)}. Since RabbitMQ 4.0, the default limit is 20.",
        advice="Set a dead-letter exchange in the queues’ policy, and bind a queue to that exchange.",
        links=(("Add a dead-letter queue", url),),
        level=float(len(names)),
        unit="queues",
    )


DETECTOR = Detector(name="dead_letter_routes", label="Dead-letter route check", detect=recommend_dead_letter_routes)
