"""Counts the messages that a problem or a queue's incident affects."""

from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.problems.queue_incidents import find_source_queue, is_aftermath
from brokers.registry.models import BrokerObject
from brokers.status.details import get_queue_traits
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.problems.queries.row import ProblemRow


def describe_impact(facts: VisibleBrokerState, row: ProblemRow) -> str:
    """Return text such as `63 failed · 410 waiting`, or "" if no count is known."""
    findings = [one.finding for one in row.problems if one.finding]
    failed = (one.messages or 0 for one in findings if one.code in {Code.FAILING, Code.DEAD_LETTERS_GROW})
    counts: dict[str, float] = {
        "lost": sum(one.messages or 0 for one in findings if one.is_loss and not one.is_inferred),
        "missing": sum(one.messages or 0 for one in findings if one.is_inferred),
        # Scans, the queue and its dead-letter queue all count the same failures.
        "failed": max([sum(one.count for one in row.failures), *failed]),
    }
    if ongoing := next((one for one in row.problems if one.source_queue and not is_aftermath(one)), None):
        counts |= _count_queued_messages(facts, ongoing)
    if not any(count > 0 for count in counts.values()):
        # Several findings can count the same messages.
        counts = {"affected": max((one.messages or 0 for one in findings), default=0)}
    return " · ".join(f"{formats.format_count(count)} {label}" for label, count in counts.items() if count > 0)


def find_source_slot(problem: Problem) -> int | None:
    """Return the ID of the queue that a problem is a symptom of."""
    queues = BrokerObject.objects.filter(broker=problem.broker, kind=Kind.QUEUE.value, vhost=problem.fault.vhost)
    # A problem that has ended isn't grouped, so it has no `source_queue`.
    name = problem.source_queue or find_source_queue(problem, None)
    return queues.filter(name=name).order_by("-first_seen_ms").values_list("slot", flat=True).first()


def _count_queued_messages(facts: VisibleBrokerState, problem: Problem) -> dict[str, float]:
    if facts.snapshot is None or not facts.has_fresh_data:
        return {}
    slot = find_source_slot(problem)
    table = facts.snapshot.table(Kind.QUEUE)
    row = None if slot is None else table.find_row(slot)
    # A stream also keeps the messages that were consumed.
    if row is None or get_queue_traits(table.objects[row]).stream:
        return {}
    return {"waiting": table.get_metric_values("ready")[row], "unacked": table.get_metric_values("unacked")[row]}
