"""Lists a plan's connections for its page: those that it will affect, or those that it left open."""

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.access.models import Plan, PlanState
from brokers.access.plans.connection_check import ConnectionCheck, fetch_connections_left_open, load_connection_check
from brokers.access.plans.connections import (
    AffectedConnection,
    fetch_affected_connections,
    group_connections,
)
from brokers.access.plans.drafts import ConnectionsAtRisk
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import load_planned_change
from brokers.rabbitmq.errors import BrokerError
from dashboard.accounts.guards import describe_missing_permission
from dashboard.accounts.rights import Permission, Rights


@dataclass(frozen=True, slots=True)
class PlanConnections:
    """A plan's connections right now.

    - `connections`: the affected connections or, once the plan is applied, those that are still open.
    - `error`: why `connections` is unknown.
    - `close_refusal`: why this member may not close `connections`, if so.
    - `check`: the result of the check after the plan ran.
    """

    connections: Sequence[AffectedConnection] = ()
    error: str = ""
    close_refusal: str = ""
    check: ConnectionCheck | None = None

    @property
    def groups(self) -> tuple[ConnectionsAtRisk, ...]:
        return group_connections(self.connections)


def fetch_plan_connections(rights: Rights, plan: Plan) -> PlanConnections:
    state, check = get_plan_state(plan), load_connection_check(plan)
    connections: Sequence[AffectedConnection] = ()
    error = ""
    try:
        if state in {PlanState.PLANNED, PlanState.STOPPED}:
            connections = fetch_affected_connections(plan.broker, map(load_planned_change, plan.steps.all()))
        elif state is PlanState.APPLIED:
            connections = fetch_connections_left_open(plan)
    except BrokerError as failure:
        error = f"{failure.detail} {failure.remedy}".strip()
    refusals = (
        describe_missing_permission(rights, Permission.CLOSE, plan.broker, one.vhost)
        for one in connections
        if not rights.has_permission(Permission.CLOSE, plan.broker_id, one.vhost)
    )
    return PlanConnections(connections, error, next(refusals, ""), check)
