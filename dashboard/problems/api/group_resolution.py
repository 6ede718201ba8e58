"""The API endpoint that marks a failure group as resolved or unresolved."""

from django.http import HttpRequest
from ninja import Router

from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.core.api.raw_path import decode_path_segment
from dashboard.core.api.schemas import StrictSchema
from dashboard.messages.queries.group_page import get_failure_group_or_404
from dashboard.problems.actions.group_resolution import set_group_resolved

router = Router(tags=["dead letters"])


class GroupResolution(StrictSchema):
    """Whether a failure group is resolved."""

    resolved: bool


@router.post(
    "/brokers/{id:broker_id}/queues/{vhost}/{name}/failure-groups/{key}/resolution",
    operation_id="resolve_failure_group",
    response=GroupResolution,
    summary="Resolve a failure group",
)
def resolve_failure_group(
    request: HttpRequest, broker_id: int, vhost: str, name: str, key: str, body: GroupResolution
) -> GroupResolution:
    """Mark a group as resolved or unresolved. It reopens if it fails again. Requires the permission to peek."""
    rights = get_api_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    group = get_failure_group_or_404(rights, broker, *map(decode_path_segment, (vhost, name, key)))
    set_group_resolved(get_api_actor(request), group, resolved=body.resolved)
    return body
