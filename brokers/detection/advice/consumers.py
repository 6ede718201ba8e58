"""Replaces the general advice for a backlog if the evidence shows a more specific cause."""

from collections.abc import Sequence
from functools import cache
from typing import Final

from msgspec.structs import replace

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core.text.wording import format_quantity
from brokers.detection.advice.slowdown import Cause, explain_slowdown
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.analysis.slowdowns import Activities
from brokers.detection.detector import Context
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.client_names import is_default_client_name
from brokers.registry.details import decode_queue_detail
from brokers.status.details import (
    describe_application,
    get_application_name,
    get_queue_traits,
)

UNACKED_GROWING: Final = "Unacked messages growing"
_MISSING_ACKS: Final = (
    "Check for a missing ack: every code path must ack or reject its message. "
    "If none is missing, the consumer has slowed down, so check its dependencies."
)
_MQTT_SESSION: Final = (
    "Check that the client is acking its messages, and reconnect it if it hangs. A session has only one consumer."
)
_LOST_CHANNEL: Final = (
    "The application is still connected, but its channel was closed or its consumer was canceled. "
    "Check its log for a channel error, and have it subscribe again, for example by restarting it."
)
# Connections are listed about once a minute, and a queue has had no consumers for longer before it is reported.
_CONNECTED_MS: Final = 80_000


def fit_advice_to_evidence(
    context: Context, findings: Sequence[Finding], before: Activities, now: Activities
) -> list[Finding]:
    table = context.snapshot.table(Kind.QUEUE)
    ready = table.get_metric_values("ready")
    unacked = table.get_metric_values("unacked")
    get_connected = cache(lambda: _load_connected_applications(context))

    def fit(finding: Finding) -> Finding:
        row = None if finding.slot is None else table.find_row(finding.slot)
        if row is None:
            return finding
        if finding.code == Code.FALLING_BEHIND and finding.name.startswith("mqtt-subscription-"):
            return replace(finding, title="MQTT client stalled or slow", advice=_MQTT_SESSION)
        if finding.slot in now:
            causes, detail = explain_slowdown(before[finding.slot], now[finding.slot])
            if not ready[row] < unacked[row] / 10:
                return replace(finding, detail=detail, advice=" ".join(causes))
            # Missing acks look like slower handling.
            if {Cause.HANDLING, Cause.UNKNOWN}.intersection(causes):
                return replace(finding, title=UNACKED_GROWING, detail="", advice=_MISSING_ACKS)
            return replace(finding, title=UNACKED_GROWING, detail=detail, advice=" ".join(causes))
        names = get_queue_traits(table.objects[row]).last_consumers if finding.code == Code.NO_CONSUMER else ()
        if names and any((finding.vhost, name) in get_connected() for name in names):
            return replace(finding, advice=_LOST_CHANNEL)
        return finding

    return list(map(fit, findings))


def describe_unacked_growth(snapshot: LatestSnapshot, row: int) -> str:
    table = snapshot.table(Kind.QUEUE)
    detail = decode_queue_detail(table.objects[row].detail)
    clients = [detail.main_holder] if detail.main_holder else detail.last_clients
    names = format_names(sorted(set(map(describe_application, clients)))) if clients else "consumers"
    unacked = format_quantity(table.get_metric_values("unacked")[row], "unacked message")
    return f"{unacked}, held {'mostly ' if detail.main_holder else ''}by {names}. Fewer are acked than delivered."


def _load_connected_applications(context: Context) -> set[tuple[str, str]]:
    """Return the vhost and name of each connected application, as in `QueueTraits.last_consumers`."""
    rows = Observation.objects.filter(
        broker=context.broker, operation=UsageOperation.CONNECT, last_ms__gte=context.now_ms - _CONNECTED_MS
    )
    return {
        (vhost, get_application_name(client))
        for vhost, client in rows.values_list("vhost", "client")
        if client and not is_default_client_name(client)
    }
