"""Looks after Warren's policy copies on a broker, until they are replaced or unused.

Such a copy removes a queue's delivery limit, and hides the operator's policy. Just deleting it can destroy messages.
"""

import logging
from contextlib import nullcontext
from typing import Any, Final

import msgspec

from brokers.core import clock
from brokers.messages.models import LimitProblem, UnlimitedQueue
from brokers.messages.reading.delivery_limit.permanent_policy import (
    describe_copy,
    describe_outdated_copy,
    find_conflict,
    find_source,
)
from brokers.messages.reading.delivery_limit.policy_verification import (
    PolicyIgnoredError,
    delete_policy,
    replace_policy,
    save_policy,
)
from brokers.messages.reading.queue_lock import LEASE_MS, lock_idle_queue
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.planning import STOPPED_STATES
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.copies import (
    build_limit_policy_name,
    get_copied_settings,
    list_changed_keys,
    predict_sources,
)
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, UNREACHABLE_LIMIT
from brokers.rabbitmq.policies.limits import SUPPORTED_KEYS
from brokers.rabbitmq.policies.policy import find_matching_policy, merge_policy_definitions
from brokers.rabbitmq.policies.vhost import VhostPolicies, is_temporary_policy
from brokers.registry.models import Broker
from dashboard.accounts.audit import audit_limit_policy

logger = logging.getLogger(__name__)

# A change is applied only if the copy was current this recently. A queue can outgrow a limit that it never got.
_RECENT_MS: Final = 600_000
# That time is rounded down to this step, to save writes.
_STEP_MS: Final = 120_000


def is_limit_removed(policies: VhostPolicies, regular: Policy | None, vhost: str, queue: str) -> bool:
    """Return whether a regular policy and the queue's operator policy together remove the delivery limit."""
    operator = find_matching_policy(policies.operator_policies, vhost, queue, "quorum")
    merged = merge_policy_definitions(regular.keys if regular else {}, operator.keys if operator else {})
    return merged.get(DELIVERY_LIMIT) in {-1, UNREACHABLE_LIMIT}


def remove_replaced_copy(broker: Broker, vhost: str, queue: str) -> bool:
    """Delete a queue's copy if that changes none of its settings. Raises BrokerError and QueueBusyError."""
    with lock_idle_queue(broker, vhost, queue, LEASE_MS):
        _, policies = facts.fetch_as_either_user(broker, lambda api: VhostPolicies.fetch(api, vhost, ""))
        copy = policies.get_policy(build_limit_policy_name(queue))
        if copy is None or not _is_replaced(policies, copy, queue):
            return False
        with audit_limit_policy("remove", broker, copy, operator=False) as done:
            delete_policy(broker, copy)
            done.record_change(copy.keys, None)
            done.detail = "Another policy removes the queue’s delivery limit."
    return True


def _is_replaced(policies: VhostPolicies, copy: Policy, queue: str) -> bool:
    source = find_source(policies, copy)
    return not list_changed_keys(copy, source) and is_limit_removed(policies, source, copy.vhost, queue)


class CopySync:
    def __init__(self, broker: Broker, row: UnlimitedQueue, copy: Policy, policies: VhostPolicies) -> None:
        self._broker = broker
        self._row = row
        self._copy = copy
        self._policies = policies

    def run(self) -> tuple[str, str]:
        """Update or remove the copy. Return the problem that remains and its detail, or empty strings."""
        row = self._row
        copy = self._copy
        # Copying a policy that overrides the copy would keep it in effect after its deletion.
        below = [policy for policy in self._policies.policies if policy.priority <= copy.priority]
        sources = predict_sources(below, copy, row.source)
        source = next(iter(sources), None)
        if list_changed_keys(copy, source) and (problem := self._update(sources)):
            return problem
        current_ms = clock.now_ms() // _STEP_MS * _STEP_MS
        name = source.name if source else ""
        row.save_changes(source=name, settings=get_copied_settings(source), current_ms=current_ms, rejected=None)
        may_remove = _is_replaced(self._policies, copy, row.queue) and facts.can_set_policies(self._broker)
        if may_remove and remove_replaced_copy(self._broker, row.vhost, row.queue):
            return "", ""
        if find_conflict(Queue(vhost=row.vhost, name=row.queue), self._policies, source):
            return "", ""
        return LimitProblem.COPY, describe_copy(copy)

    def _update(self, sources: list[Policy]) -> tuple[str, str] | None:
        """Return the problem if the copy is still outdated."""
        row = self._row
        try:
            _, queue = facts.fetch_as_either_user(
                self._broker, lambda api: api.fetch_applied_policy(row.vhost, row.queue)
            )
        except NotFoundError:
            return "", ""
        if queue.type != "quorum":
            return "", ""
        if is_temporary_policy(queue.policy) or queue.state in STOPPED_STATES:
            return row.problem, row.detail
        source = next(iter(sources), None)
        settings = get_copied_settings(source)
        outdated = describe_outdated_copy(self._copy, source)
        if settings != row.rejected and (reason := self._find_reason_to_ask(sources)):
            return LimitProblem.OUTDATED, f"{outdated} {reason}"
        if settings == row.rejected or not self._try_update(settings, is_applied=queue.policy == self._copy.name):
            row.save_changes(rejected=settings)
            reason = "RabbitMQ did not apply the update, so Warren restored the policy and stopped reading the queue."
            return LimitProblem.NOT_APPLIED, f"{outdated} {reason}"
        return None

    def _find_reason_to_ask(self, sources: list[Policy]) -> str:
        if not facts.can_set_policies(self._broker):
            return "Warren’s management user lacks the policymaker tag."
        if len(sources) > 1:
            return f"RabbitMQ could also apply {sources[1].name}, which has the same priority."
        if get_copied_settings(self._copy) != self._row.settings or clock.now_ms() - self._row.current_ms > _RECENT_MS:
            return "Warren didn’t see this change happen, so its own policy applies until you confirm the update."
        return ""

    def _try_update(self, settings: dict[str, Any], *, is_applied: bool) -> bool:
        copy = self._copy
        row = self._row
        limit = {key: value for key, value in copy.keys.items() if key == DELIVERY_LIMIT}
        updated = msgspec.structs.replace(copy, definition=settings | limit)
        # Only an unfamiliar key can make RabbitMQ ignore the copy, and no read may requeue while it does.
        may_be_ignored = settings.keys() - copy.keys.keys() - SUPPORTED_KEYS["quorum"]
        lock = lock_idle_queue(self._broker, row.vhost, row.queue, LEASE_MS) if may_be_ignored else nullcontext()
        try:
            with lock, audit_limit_policy("update", self._broker, copy, operator=False) as done:
                if is_applied:
                    replace_policy(self._broker, row.queue, copy, updated)
                else:
                    save_policy(self._broker, updated)
                done.record_change(copy.keys, updated.keys)
                done.detail = f"Copied the current policy of {row.queue}."
        except PolicyIgnoredError as error:
            logger.warning("Could not update %s on %s: %s", copy.name, self._broker.name, error.detail)
            return False
        return True
