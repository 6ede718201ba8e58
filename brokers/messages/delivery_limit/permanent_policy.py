"""Plans the permanent policy that removes the delivery limit of one dead-letter queue.

Delivery counts keep rising under this policy, so once the limit is back, the next requeue can destroy the messages.
"""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

import msgspec

from brokers.messages.delivery_limit.requeue_rules import get_requeue_rules
from brokers.messages.queues import facts
from brokers.messages.queues.counts import fetch_live_counts
from brokers.messages.reading.queue_lock import get_read_progress
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.copies import build_limit_policy_name, list_changed_keys, predict_sources
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, UNREACHABLE_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.vhost import LIMIT_POLICY_PREFIX
from brokers.registry.models import Broker

# High enough that a later catch-all policy doesn't bring the limit back, and below Warren's temporary policies.
_PRIORITY: Final = 90
_HAS_CONSUMERS: Final = "The queue has consumers, which could retry a failing message forever without a delivery limit."
_IS_BEING_READ: Final = "Warren is reading the queue, so it can’t check for other consumers. Try again afterward."


class LimitPolicyState(StrEnum):
    NOT_NEEDED = "not_needed"
    UNAVAILABLE = "unavailable"  # the queue has a limit, which a policy can't or mustn't remove
    OFFERED = "offered"
    APPLIED = "applied"
    OUTDATED = "outdated"  # the policy that it copied has changed
    OVERRIDDEN = "overridden"  # it exists, but no longer removes the limit


@dataclass(frozen=True, slots=True)
class LimitPolicyPlan:
    """Whether a permanent policy would help a queue.

    - `policy` is the policy to save, or None if there is nothing to do.
    - `copied` is the policy whose settings it keeps, and `current` is the policy that applies now.
    - `can_apply` is false if the management user lacks the policymaker tag. Show `command` instead.
    """

    state: LimitPolicyState
    detail: str
    policy: Policy | None = None
    copied: Policy | None = None
    current: Policy | None = None
    can_apply: bool = False

    @property
    def values(self) -> dict[str, Any]:
        """The input of the `policy.set` operation."""
        names = ("vhost", "name", "pattern", "apply_to", "priority", "definition")
        return {name: getattr(self.policy, name) for name in names} if self.policy else {}

    @property
    def command(self) -> str:
        return _format_command(self.policy) if self.policy else ""

    @property
    def alternative(self) -> str:
        copy = self.policy or self.current
        return _format_own_policy_command(copy, self.copied) if copy and not _is_unlimited(self.copied) else ""


def fetch_limit_policy_plan(broker: Broker, vhost: str, queue: str) -> LimitPolicyPlan:
    """Plan the policy from the broker's current state. Raises BrokerError."""
    info = facts.fetch_reported_queue_info(broker, vhost, queue, 1)
    if info.facts.delivery_limit is not None:
        info = fetch_live_counts(broker, vhost, queue, info)
    obstacle = ""
    if info.facts.consumers:
        obstacle = _HAS_CONSUMERS if get_read_progress(broker, vhost, queue) is None else _IS_BEING_READ
    plan = plan_limit_policy(info, obstacle)
    return replace(plan, can_apply=plan.policy is not None and facts.can_set_policies(broker))


def plan_limit_policy(info: facts.QueueInfo, obstacle: str = "") -> LimitPolicyPlan:
    """Plan the policy from the queue's settings, without `can_apply`. `obstacle` is another reason to keep a limit."""
    queue = info.record
    limit = info.facts.delivery_limit
    name = build_limit_policy_name(queue.name)
    existing = info.policies.get_policy(name)
    if limit is None and (existing is None or existing != info.policy):
        return LimitPolicyPlan(LimitPolicyState.NOT_NEEDED, f"{queue.name} has no delivery limit.")
    overridden = f"The policy {name} no longer removes the delivery limit, so a requeue can destroy the messages."
    if limit is not None and (obstacle := _find_obstacle(info) or obstacle):
        if existing is not None:
            return LimitPolicyPlan(LimitPolicyState.OVERRIDDEN, f"{overridden} {obstacle}")
        return LimitPolicyPlan(LimitPolicyState.UNAVAILABLE, obstacle)
    copied = info.policy
    if existing is not None and copied == existing:
        below = [policy for policy in info.policies.policies if policy.priority <= existing.priority]
        copied = next(iter(predict_sources(below, existing)), None)
    policy = _build_policy(info, name, copied)
    if existing is None:
        state = LimitPolicyState.OFFERED
        detail = f"{queue.name} has a delivery limit of {limit:,}, so a requeue can destroy its messages."
    elif limit is not None:
        state = LimitPolicyState.OVERRIDDEN
        detail = overridden
    elif list_changed_keys(existing, copied):
        state = LimitPolicyState.OUTDATED
        detail = describe_outdated_copy(existing, copied)
    else:
        detail = f"The policy {name} removes the delivery limit of {queue.name}."
        if _is_unlimited(copied):
            detail += " Your own policy does that too, so you can remove Warren’s."
        return LimitPolicyPlan(LimitPolicyState.APPLIED, detail, copied=copied, current=existing)
    return LimitPolicyPlan(state, detail, policy, copied, info.policy)


def describe_outdated_copy(copy: Policy, source: Policy | None) -> str:
    keys = ", ".join(list_changed_keys(copy, source))
    if source is None:
        return f"Warren’s policy {copy.name} still has settings of a former policy: {keys}."
    return f"Warren’s policy {copy.name} overrides {source.name}, and differs in {keys}."


def _format_own_policy_command(copy: Policy, source: Policy | None) -> str:
    """Return the command for a policy that an operator can manage instead of Warren's copy.

    Adding the key to the source would also remove the limit of the work queues that it matches, and make RabbitMQ
    ignore it for classic queues. So this policy, too, matches only the one queue.
    """
    name = f"unlimited-{copy.name.removeprefix(LIMIT_POLICY_PREFIX)}"
    return _format_command(msgspec.structs.replace(copy, name=name, priority=source.priority + 1 if source else 1))


def _is_unlimited(policy: Policy | None) -> bool:
    return policy is not None and policy.keys.get(DELIVERY_LIMIT) in {-1, UNREACHABLE_LIMIT}


def _format_command(policy: Policy) -> str:
    options = [f"--vhost={policy.vhost}", f"--priority={policy.priority}", f"--apply-to={policy.apply_to}"]
    return shlex.join(["rabbitmqctl", "set_policy", *options, policy.name, policy.pattern, json.dumps(policy.keys)])


def _build_policy(info: facts.QueueInfo, name: str, copied: Policy | None) -> Policy:
    # RabbitMQ 3.x rejects -1. With -1, 4.0 requeues to the tail, so other tools would reorder the queue.
    limit = -1 if get_requeue_rules(info.facts.version).is_nack_free else UNREACHABLE_LIMIT
    return Policy(
        vhost=info.record.vhost,
        name=name,
        pattern=f"^{re.escape(info.record.name)}$",
        apply_to="queues",
        priority=max(_PRIORITY, copied.priority + 1) if copied else _PRIORITY,
        definition={**(copied.keys if copied else {}), DELIVERY_LIMIT: limit},
    )


def _find_obstacle(info: facts.QueueInfo) -> str:
    queue = info.record
    if info.facts.queue_type != "quorum":
        return "Remove the delivery limit from the queue’s arguments or policy."
    if facts.is_limit_capped(queue, info.policies, info.facts.version):
        if "x-delivery-limit" in queue.declared_arguments:
            return "A policy can’t override the queue’s x-delivery-limit argument. Declare the queue without it."
        return f"A policy can’t override the operator policy {queue.operator_policy}. Exclude the queue from it."
    if info.policy and is_delivery_limit_disabled(info.policy.keys.get(DELIVERY_LIMIT)):
        return f"An application may depend on the exact limit in the policy {info.policy.name}, so Warren keeps it."
    return ""
