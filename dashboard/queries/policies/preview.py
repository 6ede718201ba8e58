"""What saving a policy would change."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.policy_change import Takeover, takeovers
from brokers.rabbitmq.structs import Policy
from dashboard.queries.policies.reading import Policies
from dashboard.queries.policies.rows import count_targets
from dashboard.queries.queue_page.definition import value_text
from dashboard.queries.wording import and_more

_NAMED = 3


@dataclass(frozen=True, slots=True)
class ChangeGroup:
    """Queues and exchanges that change in the same way. `keys` has each key with its old and new policy value."""

    title: str
    names: str
    keys: tuple[tuple[str, str, str], ...]


def preview_changes(policies: Policies, policy: Policy, *, operator: bool) -> list[ChangeGroup]:
    """Return the groups of objects that saving `policy` changes, largest first."""
    vhost = policy.vhost
    current = policies.in_vhost(vhost, operator=operator)
    return [
        ChangeGroup(
            _describe(group),
            and_more([target.name for target in group.things[:_NAMED]], len(group.things)),
            tuple((change.key, _text(change.before), _text(change.after)) for change in group.changes),
        )
        for group in takeovers(policies.targets[vhost], current, policy.name, policy, vhost, policies.version)
    ]


def _describe(group: Takeover) -> str:
    objects = count_targets(group.things)
    if group.before == group.after:
        return f"{objects} will get the new definition"
    if not group.before:
        return f"{objects} without a policy will get {group.after}"
    if not group.after:
        return f"{objects} will lose {group.before} and have no policy"
    return f"{objects} will switch from {group.before} to {group.after}"


def _text(value: Any) -> str:
    return "not in policy" if value is None else value_text(value)
