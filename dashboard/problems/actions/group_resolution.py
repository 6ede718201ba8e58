"""The audited action that marks a failure group as resolved or unresolved."""

from brokers.core import clock
from brokers.messages.models import FailureGroup, GroupEvent, GroupState
from brokers.problems.scans import sync_failure_problems
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Permission
from dashboard.problems.queries.open_problems import clear_problem_count_cache


def set_group_resolved(actor: Actor, group: FailureGroup, *, resolved: bool) -> None:
    """Resolve a group and end its problem. Unresolving doesn't open a problem, because nothing new has failed."""
    with act(
        actor,
        "letters.describe_group",
        needs=None,
        permission=Permission.PEEK,
        broker=group.broker,
        vhost=group.vhost,
        queues=[group.queue],
        intent={"group": group.key, "resolved": resolved},
    ) as done:
        state = GroupState.RESOLVED if resolved else GroupState.OPEN
        kind = GroupEvent.Kind.RESOLVED if resolved else GroupEvent.Kind.UNRESOLVED
        while resolved != (group.state == GroupState.RESOLVED):
            group.change_state(state, clock.now_ms(), kind, actor.who)
        sync_failure_problems(group.broker_id)
        done.detail = f"Marked the group as {kind}."
    clear_problem_count_cache()
