"""Describes why a queue is failing, looping or expiring, and where its messages go."""

import math
from collections.abc import Sequence

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.detection.analysis.failures import QueueFailure
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.details import describe_application, get_queue_traits
from brokers.status.outcomes import Outcomes


def describe_queue_failure(snapshot: LatestSnapshot, slot: int, failure: QueueFailure) -> str:
    table = snapshot.table(Kind.QUEUE)
    row = int(table.slots.searchsorted(slot))
    seen, ready = failure.outcomes, table.get_value(slot, "ready")
    if math.isnan(seen.span_s):
        details = ["The latest message counts are unknown."]
    elif failure.state is FailureState.FAILING:
        details = [_describe_failed_deliveries(seen, is_lost=bool(failure.loss))]
    elif failure.state is FailureState.REDELIVERY_LOOP:
        details = [_describe_loop(seen)]
    else:
        details = [_describe_expiry(seen, is_lost=bool(failure.loss))]
        if table.get_value(slot, "consumers") == 0:
            details.append("No consumers.")
        elif table.get_value(slot, "consumer_state") == ConsumerState.STALLED:
            details.append("Consumers are not acking.")
    if ready > 0:
        details.append(f"{format_quantity(ready, 'message')} waiting.")
    if applications := get_queue_traits(table.objects[row]).last_consumers:
        verb = "Last consumed" if table.get_value(slot, "consumers") == 0 else "Consumed"
        details.append(f"{verb} by {format_names([describe_application(name) for name in applications])}.")
    return " ".join(details)


def format_names(names: Sequence[str]) -> str:
    return format_truncated_list([formats.isolate_bidi_text(name) for name in names[:3]], len(names))


def format_period(seconds: float) -> str:
    return formats.format_duration(round(seconds) if seconds < 55 else 60 * round(seconds / 60))


def describe_dead_letter_destination(seen: Outcomes, *, is_lost: bool = False) -> str:
    """Return what happens to a message that is rejected, expires or is dropped, such as "dead-lettered to x".

    The counts in `seen` are estimates, so messages are called lost only if a finding confirms that.
    """
    if seen.dead_letter_queues:
        return f"dead-lettered to {format_names(seen.dead_letter_queues)}"
    outcome = "lost" if is_lost else "not dead-lettered"
    if seen.dead_letter_exchange is None:
        return f"{outcome} (no dead-letter exchange)"
    return f"{outcome} (the dead-letter exchange routes to no queue)" if seen.loses_dead_letters else "dead-lettered"


def _describe_failed_deliveries(seen: Outcomes, *, is_lost: bool) -> str:
    destination = describe_dead_letter_destination(seen, is_lost=is_lost)
    parts = (
        (seen.rejected, f"rejected and {destination}"),
        (seen.over_delivery_limit, f"over the delivery limit and {destination}"),
        (seen.moved, f"moved to {format_names(seen.error_queues)} by the consumer"),
        (seen.retried, f"retried through {format_names(seen.retry_queues) if seen.retry_queues else 'a retry queue'}"),
    )
    listed = [f"{formats.format_count(n)} {text}" for n, text in sorted((p for p in parts if p[0] > 0), reverse=True)]
    share = formats.format_percent(seen.failed / max(1, seen.failed + seen.acked))
    summary = f"{share} of attempts failed in the last {format_period(seen.span_s)}"
    cycling = " The same messages keep failing in a retry loop." if seen.retried > seen.failed / 2 else ""
    return f"{summary}: {', '.join(listed)}.{cycling}" if listed else f"{summary}."


def _describe_loop(seen: Outcomes) -> str:
    share = formats.format_percent(seen.requeued / max(1, seen.requeued + seen.acked + seen.failed))
    acked = f"{formats.format_count(seen.acked)} acked" if seen.acked else "none acked"
    return (
        f"{share} of deliveries in the last {format_period(seen.span_s)} were redeliveries: "
        f"{formats.format_count(seen.requeued)} requeued, {acked}. "
        "A consumer keeps requeuing the same messages or crashing on them."
    )


def _describe_expiry(seen: Outcomes, *, is_lost: bool) -> str:
    count = seen.expired if seen.expired > 0 else seen.other
    return (
        f"{format_quantity(count, 'message') if count > 0 else 'Messages'} expired unprocessed in the last "
        f"{format_period(seen.span_s)}, and consumers acked {formats.format_count(seen.acked)}. "
        f"Messages that reach their TTL are {describe_dead_letter_destination(seen, is_lost=is_lost)}."
    )
