"""Reports, as one warning, the losses that Warren asks about because they began before their broker was added."""

from collections.abc import Sequence

import msgspec

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.detector import Context, Detector, Result
from brokers.detection.expectations.standing import find_first_poll_ms, is_new_broker
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.models import Origin, Silence, Target

# By then, the loss detectors have reported what they saw at the start.
_COMPLETE_MS = 4 * MINUTE_MS


class _State(msgspec.Struct):
    # A question outlasts its fault, so a sporadic loss doesn't resolve the warning.
    targets: list[Target] = []
    is_closed: bool = False


def _detect(context: Context) -> Result:
    broker_id = context.broker.pk
    state = context.load_state(_State)
    if state.is_closed or not (state.targets or is_new_broker(context.snapshot, context.now_ms)):
        return Result()
    found = {one.target for one in get_current_findings(broker_id).findings if one.is_question and one.is_loss}
    state.targets = sorted(found.union(state.targets))
    rows = filter(None, map(load_expectations(broker_id).rows.get, state.targets))
    unanswered = [row for row in rows if row.origin == Origin.QUESTION]
    if not unanswered:
        state.is_closed = bool(context.previous)
        return Result(state=state)
    first_poll_ms = find_first_poll_ms(broker_id) or 0
    is_complete = context.now_ms - first_poll_ms >= _COMPLETE_MS
    return Result([_build_finding(unanswered, first_poll_ms)] if is_complete else [], state=state)


def _build_finding(questions: Sequence[Silence], first_poll_ms: int) -> Finding:
    largest = sorted(questions, key=lambda row: row.level or 0, reverse=True)
    places = [f"{row.name or 'the default exchange'} (vhost {row.vhost})" for row in largest if row.kind != "broker"]
    names = format_names(places)
    total = format_quantity(max(round(sum(row.level or 0 for row in questions)), 1), "message")
    return Finding(
        code="standing_losses",
        kind="broker",
        severity=Severity.WARNING,
        title="Messages were already being lost",
        detail=f"When the broker was added, it was losing about {total} a minute{f', from {names}' if places else ''}.",
        advice="Answer the questions on the Problems page. Until then, these losses notify only if they get worse.",
        since_ms=first_poll_ms,
        delay_ms=0,
    )


DETECTOR = Detector(name="standing_losses", label="Check of earlier losses", detect=_detect)
