"""Adds instructions for fixing the problems that the connection test finds.

Shell commands are left out for hosted brokers, where the user has no shell access.
"""

from collections.abc import Sequence
from dataclasses import replace

from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.hosting import (
    GrantMethod,
    describe_how_to_enable_prometheus,
    detect_hosting_provider,
    get_grant_method,
)
from brokers.rabbitmq.management.structs import Whoami


def is_shared_hosting_user(endpoint: Endpoint, user: Whoami, vhosts: Sequence[str]) -> bool:
    """An account on a shared hosting plan has one vhost other than `/`, and no monitoring or administrator tag."""
    is_limited = not user.tag_set & {"monitoring", "administrator"}
    return is_limited and not endpoint.uses_token and len(vhosts) == 1 and vhosts[0] != "/"


def add_permission_advice(step: ConnectionCheck, endpoint: Endpoint) -> ConnectionCheck:
    """Add how to grant the missing permissions. A hosted broker's user can't run shell commands, so gets none."""
    if step.grant is not None:
        where = get_grant_method(
            endpoint if step.grant.user != endpoint.acting_username else endpoint.with_management_user()
        )
        if where is GrantMethod.SHELL:
            return replace(step, commands=step.grant.build_rabbitmqctl_commands())
        return replace(step, remedy=f"{step.remedy} {step.grant.build_instructions(where)}")
    provider = detect_hosting_provider(endpoint.host)
    if provider and step.commands:
        return replace(
            step,
            verdict=CheckStatus.IDLE if step.name == "Prometheus" else step.verdict,
            remedy=describe_how_to_enable_prometheus(provider),
            commands=(),
        )
    return step
