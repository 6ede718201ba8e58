"""Reports a vhost that has tracing enabled while AMQP 1.0 clients use it."""

from typing import Final

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.detection.clients.reading import get_api
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.findings.finding import Finding
from brokers.messages.reading.protocols.traffic import fetch_has_amqp10_sign_ins, get_amqp10_connections
from brokers.messages.tap.tracing import CRASH
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import build_tracing_command
from brokers.registry.details import VhostDetail
from brokers.status.details import decode_object_detail

_RECENT_MS: Final = 7 * clock.DAY_MS


def _detect(context: Context) -> Result:
    vhosts = context.snapshot.table(Kind.VHOST).objects
    traced = sorted(one.name for one in vhosts if decode_object_detail(one.detail, VhostDetail).is_traced)
    if not traced:
        return Result()
    seen = get_amqp10_connections(context.broker.pk)
    recent = seen.filter(last_ms__gt=context.now_ms - _RECENT_MS).exclude(client__startswith="Warren: ")
    used = set(recent.values_list("vhost", flat=True))
    if seen.exists():
        return Result([_describe(vhost, "AMQP 1.0 clients use this vhost.") for vhost in traced if vhost in used])
    has_sign_ins = fetch_has_amqp10_sign_ins(get_api(context.broker))
    if has_sign_ins is None:
        return Result(unread_vhosts=set(traced))
    evidence = "AMQP 1.0 clients have signed in to this broker, and Warren couldn’t see to which vhost."
    return Result([_describe(vhost, evidence) for vhost in traced if has_sign_ins])


def _describe(vhost: str, evidence: str) -> Finding:
    return Finding(
        code="tracing_amqp10",
        kind="vhost",
        vhost=vhost,
        name=vhost,
        severity=Severity.WARNING,
        title="Tracing can crash AMQP 1.0 clients",
        detail=f"Tracing is on in {vhost}. {evidence} {CRASH}",
        advice="Disable tracing on each node.",
        command=build_tracing_command(vhost, enable=False),
    )


DETECTOR = Detector(name="tracing", label="Tracing check", detect=_detect, schedule=Schedule.URGENT)
