"""Plans the operator policy that removes the delivery limit of a dead-letter queue.

RabbitMQ merges an operator policy with the queue's regular policy, so nothing is copied. Delivery counts keep rising
under it, so once the limit is back, the next requeue can destroy the messages.
"""

import json
import re
import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

import msgspec

from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.planning import can_policy_raise_limit
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.copies import (
    build_limit_policy_name,
    get_copied_settings,
    list_changed_keys,
    predict_sources,
)
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, UNREACHABLE_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import LIMIT_POLICY_PREFIX, VhostPolicies

# Only one operator policy applies to a queue, and Warren's must never hide another.
_PRIORITY: Final = -100
CANNOT_APPLY: Final = "Warren may not set operator policies on this broker."


class LimitPolicyState(StrEnum):
    NOT_NEEDED = "not_needed"
    UNAVAILABLE = "unavailable"  # the queue has a limit, which an operator policy can't or mustn't remove
    OFFERED = "offered"
    APPLIED = "applied"
    OUTDATED = "outdated"  # a policy copy differs from the policy that it copied
    OVERRIDDEN = "overridden"  # it exists, but no longer removes the limit


@dataclass(frozen=True, slots=True)
class LimitPolicyPlan:
    """Whether a permanent policy would help a queue.

    - `policy` is the policy to save, or None if there is nothing to do. It is an operator policy, unless it updates an
      outdated `copy`.
    - `copy` is a regular policy that removes the limit, and `source` is what it copied.
    - `own_policy` is a regular policy that an operator can manage instead.
    - `can_apply` is false if Warren may not save the policy. Show `command` instead.
    """

    state: LimitPolicyState
    detail: str
    policy: Policy | None = None
    copy: Policy | None = None
    source: Policy | None = None
    own_policy: Policy | None = None
    can_apply: bool = False

    @property
    def is_operator_policy(self) -> bool:
        return self.state is not LimitPolicyState.OUTDATED

    @property
    def values(self) -> dict[str, Any]:
        """The input of the operation that saves the policy."""
        names = ("vhost", "name", "pattern", "apply_to", "priority", "definition")
        return {name: getattr(self.policy, name) for name in names} if self.policy else {}

    @property
    def command(self) -> str:
        return format_command(self.policy, operator=self.is_operator_policy) if self.policy else ""

    @property
    def alternative(self) -> str:
        return format_command(self.own_policy, operator=False) if self.own_policy else ""

    @property
    def remedy(self) -> str:
        """What to do about a delivery limit."""
        if self.policy:
            return "Remove the limit with an operator policy for this queue alone."
        if self.alternative:
            return f"{self.detail} Set your own policy for this queue alone: {self.alternative}"
        return self.detail


def plan_limit_policy(info: facts.QueueInfo, obstacle: str = "") -> LimitPolicyPlan:
    """Plan the policy from the queue's settings, without `can_apply`. `obstacle` is another reason to keep a limit."""
    queue = info.record
    name = build_limit_policy_name(queue.name)
    if info.policy and info.policy.name == name and info.facts.delivery_limit is None:
        return _plan_handover(info, info.policy)
    is_saved = any(policy.name == name for policy in info.policies.operator_policies)
    if info.facts.delivery_limit is None:
        if is_saved:
            detail = f"The operator policy {name} removes the delivery limit of {queue.name}."
            return LimitPolicyPlan(LimitPolicyState.APPLIED, detail)
        return LimitPolicyPlan(LimitPolicyState.NOT_NEEDED, f"{queue.name} has no delivery limit.")
    obstacle = find_reason_to_keep_limit(queue, info.policies, info.policy) or obstacle
    own_policy = None if obstacle else _build_own_policy(info, info.policy)
    obstacle = obstacle or find_conflict(queue, info.policies, info.policy)
    policy = None if obstacle else _build_policy_for_queue(info)
    if is_saved or info.policies.get_policy(name):
        state = LimitPolicyState.OVERRIDDEN
        detail = f"{name} no longer removes the delivery limit, so a requeue can destroy the messages. {obstacle}"
    elif obstacle:
        state = LimitPolicyState.UNAVAILABLE
        detail = obstacle
    else:
        state = LimitPolicyState.OFFERED
        limit = info.facts.delivery_limit
        detail = f"{queue.name} has a delivery limit of {limit:,}, so a requeue can destroy its messages."
    return LimitPolicyPlan(state, detail.strip(), policy, own_policy=own_policy)


def _plan_handover(info: facts.QueueInfo, copy: Policy) -> LimitPolicyPlan:
    source = find_source(info.policies, copy)
    if list_changed_keys(copy, source):
        definition = get_copied_settings(source) | {DELIVERY_LIMIT: copy.keys.get(DELIVERY_LIMIT, UNREACHABLE_LIMIT)}
        updated = msgspec.structs.replace(copy, definition=definition)
        return LimitPolicyPlan(LimitPolicyState.OUTDATED, describe_outdated_copy(copy, source), updated, copy, source)
    own_policy = _build_own_policy(info, source)
    if conflict := find_conflict(info.record, info.policies, source):
        detail = f"The policy {copy.name} removes the delivery limit until the queue is empty. {conflict}"
        return LimitPolicyPlan(LimitPolicyState.APPLIED, detail, None, copy, source, own_policy)
    policy = _build_policy_for_queue(info)
    return LimitPolicyPlan(LimitPolicyState.OFFERED, describe_copy(copy), policy, copy, source, own_policy)


def find_source(policies: VhostPolicies, copy: Policy) -> Policy | None:
    """Return the policy that would apply next, without a copy and the policies above it."""
    below = [policy for policy in policies.policies if policy.priority <= copy.priority]
    return next(iter(predict_sources(below, copy)), None)


def describe_copy(copy: Policy) -> str:
    return f"Warren’s policy {copy.name} hides your own policies, so their changes reach the queue up to a minute late."


def describe_outdated_copy(copy: Policy, source: Policy | None) -> str:
    keys = ", ".join(list_changed_keys(copy, source))
    if source is None:
        return f"Warren’s policy {copy.name} still has settings of a former policy: {keys}."
    return f"Warren’s policy {copy.name} overrides {source.name}, and differs in {keys}."


def find_reason_to_keep_limit(queue: Queue, policies: VhostPolicies, regular: Policy | None) -> str:
    """Return why no policy can or may remove a queue's limit. `regular` is the queue's policy."""
    if queue.type != "quorum":
        return "Remove the delivery limit from the queue’s arguments or policy."
    if not can_policy_raise_limit(policies.version, queue.declared_arguments, {}):
        return "A policy can’t override the queue’s x-delivery-limit argument. Declare the queue without it."
    if facts.is_limit_capped(queue, policies, policies.version):
        return f"A policy can’t override the operator policy {queue.operator_policy}. Exclude the queue from it."
    if regular and is_delivery_limit_disabled(regular.keys.get(DELIVERY_LIMIT)):
        return f"An application may depend on the exact limit in the policy {regular.name}, so Warren keeps it."
    return ""


def find_conflict(queue: Queue, policies: VhostPolicies, regular: Policy | None) -> str:
    """Return why an operator policy would be ignored, or would hide another one."""
    if regular and DELIVERY_LIMIT in regular.keys:
        return f"An operator policy can’t remove the delivery limit that the policy {regular.name} sets."
    others = [policy for policy in policies.operator_policies if policy.name != build_limit_policy_name(queue.name)]
    if other := find_matching_policy(others, queue.vhost, queue.name, "quorum"):
        return f"Only one operator policy applies to a queue, and {other.name} already matches this one."
    return ""


def build_operator_policy(vhost: str, name: str, queues: Iterable[str], version: str) -> Policy:
    # With -1, RabbitMQ 4.0 requeues to the tail, so other tools would reorder the queue.
    limit = -1 if get_requeue_rules(version).is_nack_free else UNREACHABLE_LIMIT
    return Policy(
        vhost=vhost,
        name=name,
        pattern="|".join(f"^{re.escape(queue)}$" for queue in queues),
        apply_to="queues",
        priority=_PRIORITY,
        definition={DELIVERY_LIMIT: limit},
    )


def format_command(policy: Policy, *, operator: bool) -> str:
    command = ["rabbitmqctl", "set_operator_policy" if operator else "set_policy"]
    options = [f"--vhost={policy.vhost}", f"--priority={policy.priority}", f"--apply-to={policy.apply_to}"]
    return shlex.join([*command, *options, policy.name, policy.pattern, json.dumps(policy.keys)])


def _build_policy_for_queue(info: facts.QueueInfo) -> Policy:
    queue = info.record
    return build_operator_policy(queue.vhost, build_limit_policy_name(queue.name), [queue.name], info.facts.version)


def _build_own_policy(info: facts.QueueInfo, regular: Policy | None) -> Policy:
    """Return a regular policy that removes the limit, and keeps the queue's other settings.

    Adding the key to the queue's policy would also remove the limit of the work queues that it matches, and make
    RabbitMQ ignore it for classic queues. So this policy, too, matches only the one queue.
    """
    policy = _build_policy_for_queue(info)
    return msgspec.structs.replace(
        policy,
        name=f"unlimited-{policy.name.removeprefix(LIMIT_POLICY_PREFIX)}",
        priority=regular.priority + 1 if regular else 1,
        definition=get_copied_settings(regular) | policy.keys,
    )
