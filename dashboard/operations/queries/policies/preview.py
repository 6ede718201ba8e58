"""Previews the effect of saving a policy."""

from dataclasses import dataclass
from typing import Any

from brokers.core.text.wording import format_truncated_list
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.change import PolicyTransition, preview_policy_change
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import is_limit_policy
from dashboard.common.queues.definition import format_setting_value
from dashboard.operations.queries.policies.reading import Policies
from dashboard.operations.queries.policies.rows import format_target_counts

_NAMED = 3


@dataclass(frozen=True, slots=True)
class ChangeGroup:
    """Queues and exchanges that a policy change affects alike. `keys` has (key, old value, new value) tuples."""

    title: str
    names: str
    keys: tuple[tuple[str, str, str], ...]


def preview_policy_effects(policies: Policies, policy: Policy, *, operator: bool) -> list[ChangeGroup]:
    """Return the queues and exchanges that saving `policy` would affect, grouped by effect, largest group first."""
    vhost = policy.vhost
    current = policies.list_in_vhost(vhost, operator=operator)
    groups = [
        ChangeGroup(
            _describe_policy_change(group),
            format_truncated_list([target.name for target in group.things[:_NAMED]], len(group.things)),
            tuple(
                (change.key, _format_policy_value(change.before), _format_policy_value(change.after))
                for change in group.changes
            ),
        )
        for group in preview_policy_change(
            policies.targets_by_vhost[vhost], current, policy.name, policy, vhost, policies.version
        )
    ]
    return groups if operator else groups + _find_queues_with_copies(policies, policy)


def _find_queues_with_copies(policies: Policies, policy: Policy) -> list[ChangeGroup]:
    """Return the queues that would get `policy`, if Warren's policy for that queue alone didn't override it."""
    saved = [policy, *(one for one in policies.list_in_vhost(policy.vhost, operator=False) if one.name != policy.name)]
    originals = [one for one in saved if not is_limit_policy(one.name)]
    if len(originals) == len(saved):
        return []
    queues = [
        target
        for target in policies.targets_by_vhost[policy.vhost]
        if target.type == "quorum"
        and find_matching_policy(originals, policy.vhost, target.name, target.type) is policy
        and find_matching_policy(saved, policy.vhost, target.name, target.type) is not policy
    ]
    if not queues:
        return []
    title = f"{format_target_counts(queues)} will get these settings through Warren’s copy, except for delivery-limit"
    return [ChangeGroup(title, format_truncated_list([queue.name for queue in queues[:_NAMED]], len(queues)), ())]


def _describe_policy_change(group: PolicyTransition) -> str:
    objects = format_target_counts(group.things)
    if group.before == group.after:
        return f"{objects} will get the new definition"
    if not group.before:
        return f"{objects} without a policy will get {group.after}"
    if not group.after:
        return f"{objects} will lose {group.before} and have no policy"
    return f"{objects} will switch from {group.before} to {group.after}"


def _format_policy_value(value: Any) -> str:
    return "not in policy" if value is None else format_setting_value(value)
