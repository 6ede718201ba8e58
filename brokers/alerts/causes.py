"""Defines which faults can explain which problems. Incidents and the suppression of notifications both use this."""

import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from django.db.models import Exists, OuterRef

from brokers.alerts.models import Hold, Recipient, Rule
from brokers.findings import faults
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.metrics.series.metrics import Kind

# An effect can appear before its cause, because metrics are polled at different intervals. It can also outlast the
# cause, until clients reconnect and catch up.
SLACK_MS = 120_000
# Consumers need longer to clear a queue's backlog.
QUEUE_SLACK_MS = 1_800_000
# Queue metrics in causal order: without consumers the backlog grows, and then consumer lag rises.
OF_A_QUEUE = ("consumer_state", "growth", "time_lag")

# Topics are stored in `Recipient.topic`.
UNREACHABLE, ALARM = "unreachable", "alarm"
CONSUMER_TIMEOUT = "consumer_timeout"
_ALARMS = frozenset({Code.MEMORY_ALARM, Code.DISK_ALARM, Code.PUBLISHERS_BLOCKED})
_LOSS_CODES = frozenset(
    {
        Code.LOSING_MESSAGES,
        Code.EXPIRING,
        "unroutable",
        faults.REJECTS_LOST,
        faults.DELIVERY_LIMIT_LOSS,
        faults.PURGED,
        faults.DELETED_WITH_MESSAGES,
        faults.DATA_LOST,
    }
)
_LOSS_METRICS = frozenset({"drop_rate", "return_rate", "unroutable_rate"})


class Cause(NamedTuple):
    """A fault that explains a problem, if the problem began between `lead_ms` before and `within_ms` after the fault.

    `topic` identifies the fault. It still explains the problem for `linger_ms` after it is resolved.
    """

    topic: str
    within_ms: float = math.inf
    linger_ms: int = SLACK_MS
    lead_ms: float = SLACK_MS

    def explains(self, effect_ms: int, began_ms: int, ended_ms: int | None, now_ms: int) -> bool:
        """Return whether a fault from `began_ms` to `ended_ms` explains a problem that began at `effect_ms`."""
        if ended_ms is not None and (effect_ms > ended_ms or now_ms - ended_ms > self.linger_ms):
            return False
        return -self.lead_ms <= effect_ms - began_ms <= self.within_ms


def get_topic(fault: ProblemIdentity, check: Code | None, rule: Rule | None) -> str:
    """Return the topic of a failed health check or an alert, or "" if it can't explain other problems.

    A failure group explains nothing. Its topic only identifies the group.
    """
    if fault.is_failure_group:
        return fault.code
    if rule and rule.kind == Kind.QUEUE:
        return _get_queue_topic(fault, rule, rule.measure) if rule.measure in OF_A_QUEUE[:-1] else ""
    if (rule and rule.self_service) or check is Code.LATE:
        return ""
    if check in _ALARMS or (rule and rule.measure in {"memory_alarm", "disk_alarm"}):
        return ALARM
    if fault.code == Code.NODE_DOWN:
        return f"node:{fault.name}"
    if fault.code == CONSUMER_TIMEOUT:
        return f"timeout:{fault.vhost}/{fault.name}"
    return UNREACHABLE if fault.code == Code.UNREACHABLE else ""


def iter_possible_causes(
    fault: ProblemIdentity, check: Code | None, rule: Rule | None, nodes: Iterable[str]
) -> Iterator[Cause]:
    """Yield the faults that could explain a failed health check or an alert. Its object depends on `nodes`."""
    if fault.is_failure_group:
        return
    # Two rules on the same outage, such as a warning and a later critical one, both notify.
    if fault.code != Code.UNREACHABLE:
        yield Cause(UNREACHABLE)
    yield from (Cause(f"node:{node}") for node in nodes)
    if fault.code == BACKLOG:
        yield Cause(f"timeout:{fault.vhost}/{fault.name}", within_ms=2 * SLACK_MS)
    if fault.code == Code.PROBE_FAILED or fault.code.endswith(("publish_rate.below", "confirm_rate.below")):
        yield Cause(ALARM)
    elif check in {Code.STALLED, Code.STUCK_CONSUMER}:
        # An alarm also blocks the acks of a consumer that publishes.
        yield Cause(ALARM, within_ms=SLACK_MS, lead_ms=0)
    if rule and rule.kind == Kind.QUEUE and rule.measure in OF_A_QUEUE:
        for metric in OF_A_QUEUE[: OF_A_QUEUE.index(rule.measure)]:
            yield Cause(_get_queue_topic(fault, rule, metric), linger_ms=QUEUE_SLACK_MS)


def is_message_loss(fault: ProblemIdentity, rule: Rule | None) -> bool:
    return (
        fault.code in _LOSS_CODES
        or fault.code.endswith(faults.UNATTRIBUTED_SUFFIX)
        or (rule is not None and rule.measure in _LOSS_METRICS)
    )


def can_be_suppressed(fault: ProblemIdentity, rule: Rule | None) -> bool:
    """No cause replaces a notification about lost or failing messages."""
    is_failure = fault.code == Code.FAILING or (rule is not None and rule.measure == "failure_ratio")
    return not (is_failure or is_message_loss(fault, rule))


def find_suppressed_alerts(broker_ids: Iterable[int]) -> dict[int, str]:
    """Return the title of the cause, by alert ID, for the alerts whose channels all got their cause instead.

    An alert that was sent or can still escalate is left out, because someone must be able to acknowledge it.
    """
    rows = Recipient.objects.filter(broker_id__in=list(broker_ids), closed_ms=None, hold=Hold.SUPPRESSED)
    others = Recipient.objects.filter(alert=OuterRef("alert")).exclude(hold=Hold.SUPPRESSED)
    return {pk: cause for pk, cause in rows.filter(~Exists(others)).values_list("alert", "cause") if pk}


def _get_queue_topic(fault: ProblemIdentity, rule: Rule, metric: str) -> str:
    # An operator's rule must not suppress an administrator's rule.
    return f"{metric}:{fault.key}:{rule.self_service:d}"
