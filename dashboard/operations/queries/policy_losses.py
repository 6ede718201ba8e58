"""Counts the messages that RabbitMQ would drop after a policy change.

All functions can raise BrokerError.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from brokers.core.text import formats
from brokers.core.text.field_errors import describe_msgspec_error
from brokers.rabbitmq.errors import RejectedError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Record, Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT
from brokers.rabbitmq.policies.limits import AT_LEAST_ONCE, RELEVANT_KEYS, PolicyEdit, find_limits_lowered_by_edits
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.queue_counter import QueueCount, QueueCounter, estimate_ready_bytes

# Policies are runtime parameters, so `parameter.set` can change them too.
_COMPONENTS: Final = frozenset({"policy", "operator_policy"})


def build_policy_edit(calls: OperationCalls, step: Step) -> PolicyEdit | None:
    """Return the change that an operation makes to a policy or operator policy, or None if it makes none."""
    operation = OPERATIONS[step.operation]
    component = step.values.get("component") if operation.kind == "parameter" else operation.kind
    if component not in _COMPONENTS:
        return None
    key = component == "operator_policy", step.values["name"]
    if operation.is_delete:
        return PolicyEdit(key, None)
    body = calls.prepare_change(step).body if step.body is None else step.body
    document = body.get("value") if operation.kind == "parameter" else body
    named = {**document, "vhost": step.values["vhost"], "name": key[1]} if isinstance(document, dict) else document
    return PolicyEdit(key, _parse_policy(calls, named))


def count_messages_lost_by_policy_edits(
    counter: QueueCounter, vhost: str, edits: Sequence[PolicyEdit]
) -> Iterator[Loss]:
    """Yield how many messages each queue would drop if these policy edits were applied in order."""
    read = counter.calls.fetch_json
    policies = {
        (operator, row["name"]): _parse_policy(counter.calls, row)
        for operator, path in ((False, "policies"), (True, "operator-policies"))
        for row in read(path, vhost) or ()
    }
    involved = (*policies.values(), *(edit.policy for edit in edits if edit.policy is not None))
    is_unchanged = all(policies.get(edit.key) == edit.policy for edit in edits)
    if is_unchanged or all(RELEVANT_KEYS.isdisjoint(policy.keys) for policy in involved):
        return
    version = counter.calls.fetch_version()
    rejects = any(str(edit.policy.keys.get("overflow")).startswith("reject") for edit in edits if edit.policy)
    lowered = find_limits_lowered_by_edits(vhost, counter.list_queue_settings(vhost), policies, edits, version)
    for queue in counter.iter_queues(vhost, lowered):
        name = queue["name"]
        limits = lowered[name]
        delivery_limit = limits.pop(DELIVERY_LIMIT, None)
        messages, detail = _count_dropped_messages(counter, queue, limits) if limits else (0, "")
        if rejects and messages and queue.get("type") == "classic":
            detail += " A classic queue drops the excess even with reject-publish."
        if delivery_limit is not None and (total := counter.count_messages(queue).total) != 0:
            risk = f"The delivery limit becomes {delivery_limit:,.0f}, so the next requeue can destroy these messages."
            detail = risk if messages == 0 else f"{detail} {risk}"
            loss = Loss(counter.broker.name, vhost, name, total, detail=detail, is_side_effect=True)
            yield replace(loss, is_at_next_requeue=messages == 0)
        elif messages != 0:
            yield Loss(counter.broker.name, vhost, name, messages, detail=detail, is_side_effect=True)


def _count_dropped_messages(
    counter: QueueCounter, queue: Record, limits: Mapping[str, float]
) -> tuple[int | None, str]:
    """Return the most messages that a queue could lose under a policy's new limits, and an explanation."""
    # A classic queue's totals in the list are live.
    if queue.get("type") == "classic" and queue.get("messages") == 0:
        return 0, ""
    count = counter.count_messages(queue, with_unacked=AT_LEAST_ONCE in limits)
    messages, detail = _count_messages_over_limits(counter, queue, count, limits)
    if AT_LEAST_ONCE in limits and count.dead_lettering and messages is not None and messages != count.total:
        held = f"{count.dead_lettering:,} messages are awaiting at-least-once dead lettering, which this disables."
        return messages + count.dead_lettering, f"{detail if messages else ''} {held}".strip()
    return messages, detail


def _count_messages_over_limits(
    counter: QueueCounter, queue: Record, count: QueueCount, limits: Mapping[str, float]
) -> tuple[int | None, str]:
    if "expires" in limits and not count.consumers:
        idle = formats.format_duration(limits["expires"] / 1000)
        return count.total, f"The queue has no consumers, so it will expire after {idle}."
    if limits.keys() == {"expires"}:
        return 0, ""
    if count.ready is None:
        return None, "The queue gets a lower limit, and its message count is unavailable."
    if queue.get("type") == "stream":
        return count.ready, "The stream gets a shorter retention, which deletes its oldest segments."
    if (
        count.ready
        and "max-length-bytes" in limits
        and (why := _describe_exceeded_size_limit(counter, queue, count.ready, limits["max-length-bytes"]))
    ):
        return count.ready, why
    if "max-length" in limits:
        limit = int(limits["max-length"])
        # Unacked messages count toward the limit again if they are requeued.
        unacked = f", {count.unacked:,} unacked" if count.unacked else ""
        detail = f"{count.ready:,} ready{unacked}. The new max-length is {limit:,}."
        return max(0, count.ready + (count.unacked or 0) - limit), detail
    return 0, ""


def _describe_exceeded_size_limit(counter: QueueCounter, queue: Record, ready: int, limit: float) -> str:
    """Return a warning if a queue's ready messages may exceed a new `max-length-bytes` limit.

    Return an empty string if they fit. The warning doesn't say how many messages would be dropped, because that depends
    on their individual sizes.
    """

    def get_queue_statistics() -> Record:
        return counter.get_statistics(queue["vhost"]).get(queue["name"], {})

    counter.wait_until(lambda: get_queue_statistics().get("messages_ready") == ready)
    # RabbitMQ collects sizes separately from counts, so a current count can come with an outdated size.
    counter.wait_until(lambda: bool(_compare_size_with_limit(get_queue_statistics(), ready, limit)))
    return _compare_size_with_limit(get_queue_statistics(), ready, limit)


def _compare_size_with_limit(listed: Record, ready: int, limit: float) -> str:
    size = estimate_ready_bytes(listed, ready)
    prefix = f"{ready:,} ready. The new max-length-bytes is {limit:,.0f}"
    if size is None:
        return f"{prefix}, and RabbitMQ has not reported their size yet."
    if size <= limit:
        return ""
    return f"{prefix}, and they have up to {size:,} bytes. How many are dropped depends on their sizes."


def _parse_policy(calls: OperationCalls, document: Any) -> Policy:
    try:
        return msgspec.convert(document, Policy, strict=False)
    except msgspec.ValidationError as error:
        reason = f"this is not a valid policy ({describe_msgspec_error(error).removesuffix('.')})"
        raise RejectedError(calls.client.endpoint.address, reason) from error
