"""`/brokers/{id}/policies`: the policies and operator policies of a vhost."""

from __future__ import annotations

from typing import Any

from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import unsealed_clients
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.acting.failures import explain
from dashboard.api.auth import rights
from dashboard.api.openapi import MAY_FAIL
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Page, PageQuery, Text, paged, refuse_unknown

router = Router(tags=["policies"])


class PoliciesQuery(PageQuery):
    """A page of the policies of one vhost."""

    vhost: Text = Field(min_length=1)


class PolicyItem(Schema):
    """A policy, with the fields that the `policy.set` operation accepts."""

    vhost: str
    name: str
    operator: bool = Field(description="True for an operator policy.")
    pattern: str
    apply_to: str
    priority: int
    definition: dict[str, Any]


@router.get(
    "/brokers/{id:broker_id}/policies",
    response=Page[PolicyItem],
    summary="List a vhost's policies",
    openapi_extra=MAY_FAIL,
)
def list_policies(request: HttpRequest, broker_id: int, query: Query[PoliciesQuery]) -> dict[str, Any]:
    """List policies, then operator policies, each sorted by name. They are read live from the broker."""
    refuse_unknown(request, PoliciesQuery)
    permissions = rights(request)
    broker = broker_or_404(permissions, broker_id)
    check_vhost(permissions, broker, query.vhost)
    try:
        clients = unsealed_clients(broker)
        api = Management(clients.endpoint, client=clients.patient)
        by_kind = {False: api.policies(query.vhost), True: api.operator_policies(query.vhost)}
    except BrokerError as error:
        message = explain(permissions, broker, error)
        if isinstance(error, NotFoundError):
            raise Http404(message) from error
        raise ProblemError(503, message) from error
    items = [
        PolicyItem(
            vhost=query.vhost,
            name=policy.name,
            operator=operator,
            pattern=policy.pattern,
            apply_to=policy.apply_to,
            priority=policy.priority,
            definition=policy.keys,
        )
        for operator, policies in by_kind.items()
        for policy in sorted(policies, key=lambda policy: policy.name)
    ]
    return paged(request, query, items[query.span], len(items))
