"""Reports that the broker's configured management URL is unreachable, although another node responds."""

from brokers.core.severity import Severity
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.rabbitmq.endpoint import format_host_port
from brokers.status.broker_facts import find_unreachable_address
from brokers.status.summary import summarize_snapshot


def _detect(context: Context) -> Result:
    away = find_unreachable_address(context.broker, summarize_snapshot(context.snapshot).nodes)
    if away is None:
        return Result()
    fallback = f" Warren is using {away.instead} at {format_host_port(away.url)} as a fallback." if away.url else ""
    finding = Finding(
        code=Code.ADDRESS_UNREACHABLE,
        kind="broker",
        severity=Severity.CRITICAL,
        title="Management URL unreachable",
        detail=away.detail + fallback,
        advice="Check that the node is running, or enter another node’s URL in the broker’s settings.",
        since_ms=away.since_ms,
        delay_ms=OUTAGE_DELAY_MS,
        weight=85,
    )
    return Result([finding])


DETECTOR = Detector(name="management_url", label="Management URL check", detect=_detect)
