"""Reports the queues whose messages fail, loop or expire."""

from functools import partial

import msgspec

from brokers.core.severity import Severity
from brokers.detection.analysis.failure_text import describe_queue_failure
from brokers.detection.analysis.failures import QueueFailure
from brokers.detection.analysis.findings import (
    add_up_messages,
    build_queue_findings,
    require_analysis,
    require_poll_part,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.derived_columns import FAILURES_PART
from brokers.metrics.exits.failure_state import FailureState
from brokers.status.steps import Step

_build_template = partial(Finding, kind="queue", severity=Severity.WARNING, weight=25)
_TEMPLATES = {
    FailureState.FAILING: _build_template(
        code=Code.FAILING,
        title="Failing",
        advice="Check the consumer’s errors, and fix or roll back the cause. Then replay any dead letters.",
        unit="% of attempts failing",
    ),
    FailureState.REDELIVERY_LOOP: _build_template(
        code=Code.REDELIVERY_LOOP,
        title="Redelivery loop",
        advice="Make the consumer reject the failing message without requeuing it. To keep the message, "
        "the queue needs a dead-letter exchange. A quorum queue’s delivery limit also ends a loop, but RabbitMQ 4.3 "
        "doesn’t count basic.nack toward it. Restarting the consumer won’t help.",
        unit="redeliveries per minute",
    ),
    FailureState.EXPIRING: _build_template(
        code=Code.EXPIRING,
        title="Messages expiring",
        advice="Check that consumers are running and acking fast enough, or raise the message TTL.",
        unit="messages expired per minute",
        may_be_intended=True,
    ),
}


def _detect(context: Context) -> Result:
    require_poll_part(context, FAILURES_PART)
    failures = require_analysis(context, Step.FAILING).failures
    findings = []
    for state, template in _TEMPLATES.items():
        # The `discards` detector reports the failures that destroy their messages.
        slots = [slot for slot, failure in failures.items() if failure.state is state and not failure.loss]
        for slot, finding in build_queue_findings(context.snapshot, slots, template).items():
            detail = describe_queue_failure(context.snapshot, slot, failures[slot])
            findings.append(_add_measurements(finding, failures[slot], detail))
    rates = {
        one.slot: (one.messages or 0) / max(failures[one.slot].outcomes.span_s, 1)
        for one in findings
        if one.slot is not None and one.code != Code.REDELIVERY_LOOP
    }
    return add_up_messages(context, findings, rates)


def _add_measurements(finding: Finding, failure: QueueFailure, detail: str) -> Finding:
    seen = failure.outcomes
    minutes = max(seen.span_s, 1) / 60
    if failure.state is FailureState.FAILING:
        messages = seen.failed
        level = 100 * messages / max(messages + seen.acked, 1)
    elif failure.state is FailureState.EXPIRING:
        messages = seen.expired if seen.expired > 0 else seen.other
        level = messages / minutes
    else:
        # One message can cause all the redeliveries, and hold up the others.
        messages = finding.messages or 0
        level = seen.requeued / minutes
    return msgspec.structs.replace(
        finding,
        detail=detail,
        severity=Severity.CRITICAL if failure.is_critical else Severity.WARNING,
        messages=round(messages) if messages > 0 else None,
        level=float(level) if level > 0 else None,
    )


DETECTOR = Detector(name="failing", label=Step.FAILING.value, detect=_detect)
