"""`/brokers/{id}/policies`: the policies and operator policies of a vhost."""

from typing import Any

from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.registry.connections import get_http_clients_or_raise
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.common.failures import explain_broker_error
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, Text, build_page

router = Router(tags=["policies"])


class PoliciesQuery(PageQuery):
    """Parameters for listing the policies of one vhost."""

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
    operation_id="list_policies",
    response=Page[PolicyItem],
    summary="List a vhost's policies",
)
def list_policies(request: HttpRequest, broker_id: int, query: Query[PoliciesQuery]) -> dict[str, Any]:
    """List a vhost's policies, read live from the broker.

    Regular policies come before operator policies, and each group is sorted by name.
    """
    permissions = get_api_rights(request)
    broker = get_broker_or_404(permissions, broker_id)
    require_vhost_access(permissions, broker, query.vhost)
    try:
        api = get_http_clients_or_raise(broker).patient_api
        by_kind = {False: api.list_policies(query.vhost), True: api.list_operator_policies(query.vhost)}
    except BrokerError as error:
        message = explain_broker_error(permissions, broker, error)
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
    return build_page(request, query, items[query.page_slice], len(items))
