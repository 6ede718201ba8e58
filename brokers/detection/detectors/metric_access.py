"""Reports the Prometheus endpoint and the vhosts that Warren can't read."""

from collections.abc import Sequence

from brokers.core.severity import Severity
from brokers.core.text.wording import format_truncated_list
from brokers.detection.analysis.findings import (
    require_analysis,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.rabbitmq.errors import build_grant_command
from brokers.rabbitmq.hosting import Grant, GrantMethod
from brokers.registry.models import Broker
from brokers.status.broker_facts import explain_unusable_prometheus
from brokers.status.steps import Step


def _detect(context: Context) -> Result:
    findings = []
    if explanation := explain_unusable_prometheus(context.broker):
        findings.append(_build_prometheus_finding(explanation))
    vhosts = require_analysis(context, Step.VHOST_SUMMARY).vhosts
    if closed := [vhost.name for vhost in vhosts if vhost.readable is False]:
        findings.append(_build_vhost_finding(context.broker, closed))
    return Result(findings)


def _build_prometheus_finding(explanation: str) -> Finding:
    reason, colon, command = explanation.partition(": rabbitmq-plugins")
    return Finding(
        code=Code.PROMETHEUS_UNUSABLE,
        kind="broker",
        severity=Severity.NOTICE,
        title="Prometheus endpoint unavailable",
        detail=f"{reason}:" if colon else reason,
        command=f"rabbitmq-plugins{command}".rstrip(".") if colon else "",
        weight=20,
    )


def _build_vhost_finding(broker: Broker, closed: Sequence[str]) -> Finding:
    if broker.hosting_provider:
        command = ""
        remedy = Grant(broker.username, vhosts=(closed[0],)).build_instructions(GrantMethod.MANAGEMENT_UI)
    else:
        command = build_grant_command(closed[0], broker.username)
        remedy = "To grant access, run:"
    return Finding(
        code=Code.VHOST_CLOSED,
        kind="broker",
        severity=Severity.NOTICE,
        title="No access to vhost",
        detail=f"The monitoring user has no permissions in {format_truncated_list(closed[:3], len(closed))}. {remedy}",
        command=command,
    )


DETECTOR = Detector(name="metric_access", label="Metric access check", detect=_detect)
