"""Lists a plan's connections for its page: those that it will affect, or those that it left open."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.access.models import Plan, PlanState
from brokers.access.plans.connection_check import ConnectionCheck, fetch_connections_left_open, load_connection_check
from brokers.access.plans.connections import (
    AffectedConnection,
    can_leave_connections_open,
    fetch_affected_connections,
    group_connections,
)
from brokers.access.plans.drafts import ConnectionsAtRisk
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import load_planned_change
from brokers.access.state import get_management_api
from brokers.rabbitmq.errors import BrokerError
from dashboard.accounts.guards import describe_missing_permission
from dashboard.accounts.rights import Permission, Rights


@dataclass(frozen=True, slots=True)
class PlanConnections:
    """A plan's connections right now.

    - `connections`: the affected connections or, once the plan is applied, those that are still open.
    - `error`: why `connections` is unknown.
    - `offers_close`: whether applying the plan can also close connections.
    - `close_refusal`: why this member may not close `connections`, if so.
    - `check`: the result of the check after the plan ran.
    """

    connections: Sequence[AffectedConnection] = ()
    error: str = ""
    offers_close: bool = False
    close_refusal: str = ""
    check: ConnectionCheck | None = None

    @property
    def groups(self) -> tuple[ConnectionsAtRisk, ...]:
        return group_connections(self.connections)

    @property
    def closable(self) -> list[AffectedConnection]:
        """The connections that RabbitMQ doesn't close by itself."""
        return [one for one in self.connections if not one.is_closed_by_broker]


def fetch_plan_connections(rights: Rights, plan: Plan) -> PlanConnections:
    state, check = get_plan_state(plan), load_connection_check(plan)
    connections: Sequence[AffectedConnection] = ()
    steps, error = [], ""
    try:
        if state in {PlanState.PLANNED, PlanState.STOPPED}:
            steps = [load_planned_change(row) for row in plan.steps.all()]
            connections = fetch_affected_connections(get_management_api(plan.broker), steps)
        elif state is PlanState.APPLIED:
            connections = fetch_connections_left_open(plan)
    except BrokerError as failure:
        error = f"{failure.detail} {failure.remedy}".strip()
    refusals = (
        describe_missing_permission(rights, Permission.CLOSE, plan.broker, one.vhost)
        for one in connections
        if not rights.has_permission(Permission.CLOSE, plan.broker_id, one.vhost)
    )
    return PlanConnections(connections, error, can_leave_connections_open(steps), next(refusals, ""), check)
