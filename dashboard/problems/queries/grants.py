"""Applies a user's grants to problems."""

from functools import cache

from brokers.problems.problem import Problem
from brokers.problems.sources import Visibility
from dashboard.accounts.rights import Rights, Role


def get_visibility(rights: Rights, broker_id: int) -> Visibility:
    return Visibility(
        sees=cache(lambda vhost: rights.has_role(Role.VIEWER, broker_id, vhost or None)),
        sees_permissions=cache(lambda vhost: rights.has_role(Role.OPERATOR, broker_id, vhost or None)),
    )


def can_acknowledge_and_silence(rights: Rights, problem: Problem) -> bool:
    fault = problem.fault
    return rights.has_role(Role.OPERATOR, fault.broker_id, fault.vhost or None, fault.queue)
