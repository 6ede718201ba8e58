"""Reduces a connection test to what Warren's RabbitMQ users can't do."""

from collections.abc import Sequence
from typing import NamedTuple

from brokers.rabbitmq.connect.permission_levels import FEATURES, LEVELS, Requirement
from brokers.rabbitmq.connect.verdicts import CheckStatus
from dashboard.cluster.actions.connection_test import StepReport

# Few applications set user_id, and the replay dialog reports it if Warren can't keep one.
_OPTIONAL = frozenset(feature.name for feature in FEATURES if Requirement.IMPERSONATOR in feature.needs)
_NAMED = 3


class UserGap(NamedTuple):
    problem: str = ""
    commands: str = ""


def find_user_gap(steps: Sequence[StepReport], *, can_add_user: bool) -> UserGap:
    """Return the first thing to fix. `can_add_user` means that rabbitmqctl can add a missing management user."""
    for step in steps:
        if step.state == CheckStatus.CRITICAL or (step.name, step.state) == ("Permissions", CheckStatus.WARNING):
            return UserGap(f"{step.detail} {step.remedy}".strip(), step.commands)
    features = next((step for step in steps if step.features), None)
    if features is None:
        return UserGap("The test ended before it checked the permissions.")
    missing = [one.name for one in features.features if one.verdict is not CheckStatus.OK and one.name not in _OPTIONAL]
    if not missing:
        return UserGap()
    if not features.remedy:
        return UserGap(f"{features.detail} The connection test in the broker’s settings has the details.")
    more = f"; and {len(missing) - _NAMED} more" if len(missing) > _NAMED else ""
    problem = f"Missing permissions for: {'; '.join(missing[:_NAMED])}{more}."
    if can_add_user:
        remedy = "Create a management user, repeat the last command for each vhost, and add the user to the broker."
        return UserGap(f"{problem} {remedy}", LEVELS[-1].user_creation_script)
    return UserGap(f"{problem} {features.remedy}", features.commands)
