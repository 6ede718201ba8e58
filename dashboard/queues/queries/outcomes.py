"""The Message outcomes card of a queue's page."""

import math

from msgspec.structs import replace

from brokers.detection.analysis.failure_text import describe_dead_letter_destination, format_names, format_period
from brokers.findings.current import get_current_findings
from brokers.findings.faults import LOSS_CODES
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.status.outcomes import Outcomes, get_queue_outcomes
from brokers.status.queue_capacity import get_length_limit
from dashboard.common.metrics.cell_builders import build_count_cell
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.cells import Cell, Cells
from dashboard.queues.queries.current_metrics import CurrentMetrics

# The label of each field of `Outcomes`.
OUTCOME_LABELS = {
    "acked": "Acked",
    "requeued": "Requeued",
    "retried": "Retried",
    "rejected": "Rejected",
    "moved": "Error queue",
    "expired": "Expired",
    "over_delivery_limit": "Delivery limit",
    "over_length_limit": "Length limit",
    "other": "Other",
}
_REASONS = {
    "rejected": Reason.REJECTED,
    "expired": Reason.EXPIRED,
    "over_delivery_limit": Reason.DELIVERY_LIMIT,
    "over_length_limit": Reason.MAXLEN,
}
_SHARED = "Several queues share an error queue, and RabbitMQ doesn’t report whose messages it receives."
_AMBIGUOUS = "RabbitMQ doesn’t report why the messages under Other left the queue."
_NO_INFLOW = "RabbitMQ doesn’t count all messages that enter this queue, such as dead-lettered ones."


def build_outcome_cells(queue: VisibleQueue, metrics: CurrentMetrics) -> Cells:
    """Return each outcome's count and destination. Outcomes that didn't occur are hidden, except Acked."""
    why_unknown = metrics.why["ack_rate"] if math.isnan(metrics.now["ack_rate"]) else "Waiting for more polls."
    seen = get_queue_outcomes(queue.facts.snapshot, queue.slot)
    is_known = not math.isnan(seen.span_s)
    period = f"{'last known' if queue.stale else 'last'} {format_period(seen.span_s)}, estimated" if is_known else ""
    cells = {"page.outcomes": Cell(text=period)}
    for name in OUTCOME_LABELS:
        count = getattr(seen, name)
        why = _SHARED if name == "moved" else _AMBIGUOUS if seen.other > 0 else _NO_INFLOW
        cell = build_count_cell(count, why if is_known else why_unknown)
        cells[f"page.outcomes.{name}"] = replace(cell, hidden=name != "acked" and (cell.zero or not is_known))
        cells[f"page.outcomes.{name}.detail"] = Cell(text=_describe_destination(queue, seen, name) if count > 0 else "")
    return cells


def _describe_destination(queue: VisibleQueue, seen: Outcomes, name: str) -> str:
    match name:
        case "acked" | "requeued":
            return ""
        case "retried":
            return f"through {format_names(seen.retry_queues)}"
        case "moved":
            return f"moved to {format_names(seen.error_queues)}"
        case "other":
            return "purged, or expired or dropped at once"
        case "over_length_limit" if (limit := get_length_limit(queue.detail)) and not limit.dead_letters:
            if not _is_loss_confirmed(queue, name):
                return "not dead-lettered"
            return "refused" if limit.refuses else "dropped"
    return describe_dead_letter_destination(seen, is_lost=seen.loses_dead_letters and _is_loss_confirmed(queue, name))


def _is_loss_confirmed(queue: VisibleQueue, outcome: str) -> bool:
    findings = get_current_findings(queue.facts.id).by_queue.get((queue.vhost, queue.name), ())
    return any(finding.is_loss and finding.code == LOSS_CODES[_REASONS[outcome]] for finding in findings)
