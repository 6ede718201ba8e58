"""`/sso`: the mappings from single sign-on groups to roles and teams."""

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from dashboard.accounts.actions import sso as acting
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.member_schemas import PERMISSIONS, GrantScope, PermissionName, RoleName, find_team
from dashboard.accounts.guards import require_role
from dashboard.accounts.models import Role
from dashboard.accounts.sso import mappings
from dashboard.accounts.sso.claims import is_storable_claim
from dashboard.accounts.sso.models import MAX_LENGTH, GroupMapping
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, Text, build_page

router = Router(tags=["members"])


class SsoMapping(Schema):
    """A mapping that gives the members of a single sign-on group either a role or a team membership."""

    id: int
    group: str
    role: RoleName | None
    broker_id: int | None = Field(description="Null for all brokers.")
    vhost_pattern: str
    permissions: list[PermissionName] = Field(description=PERMISSIONS)
    team_id: int | None


class NewSsoMapping(GrantScope):
    """A mapping to save. With only `team_id`, the group joins that team."""

    group: Text = Field(min_length=1, max_length=MAX_LENGTH, description="Exactly as the provider sends the group.")
    role: RoleName | None = None


class SsoPreviewQuery(Schema):
    """The single sign-on groups for which to preview roles and teams."""

    group: list[Text] = Field([], description="Repeat the parameter for each group.")


class SsoPreview(Schema):
    """The roles and teams that a user with the given groups would get."""

    can_sign_in: bool = Field(description="False unless a group is mapped to a role.")
    mappings: list[SsoMapping]
    unmapped_groups: list[str]


@router.get(
    "/sso/mappings", operation_id="list_group_mappings", response=Page[SsoMapping], summary="List group mappings"
)
def list_group_mappings(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the single sign-on group mappings, sorted by group name.

    Requires the administrator role on all brokers.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    rows = GroupMapping.objects.all()
    return build_page(request, query, [_serialize_mapping(row) for row in rows[query.page_slice]], rows.count())


@router.post(
    "/sso/mappings", operation_id="save_group_mapping", response=SsoMapping, summary="Map a group to a role or team"
)
def save_group_mapping(request: HttpRequest, body: NewSsoMapping) -> dict[str, Any]:
    """Map a single sign-on group to a role or a team. The change applies to its members immediately.

    If the group already has a mapping for the same broker and vhosts, or for the same team, that mapping is replaced.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    mapping = _build_mapping(body)
    acting.save_mapping(get_api_actor(request), mapping)
    return _serialize_mapping(mapping)


@router.delete(
    "/sso/mappings/{id:mapping_id}",
    operation_id="delete_group_mapping",
    response={204: None},
    summary="Delete a group mapping",
)
def delete_group_mapping(request: HttpRequest, mapping_id: int) -> Status[None]:
    """Delete a single sign-on group mapping.

    Members of the group immediately lose access to Warren, unless another mapping gives them a role.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    mapping = GroupMapping.objects.filter(pk=mapping_id).first()
    if mapping is None:
        raise Http404("This mapping doesn't exist.")
    acting.delete_mapping(get_api_actor(request), mapping)
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get(
    "/sso/preview", operation_id="preview_groups", response=SsoPreview, summary="Preview what a user's groups would get"
)
def preview_groups(request: HttpRequest, query: Query[SsoPreviewQuery]) -> dict[str, Any]:
    """Preview the roles and teams that a user in the given single sign-on groups would get."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    entitlement = mappings.resolve_groups(query.group)
    return {
        "can_sign_in": entitlement.can_sign_in,
        "mappings": [_serialize_mapping(row) for row in entitlement.roles + entitlement.teams],
        "unmapped_groups": entitlement.unmapped,
    }


def _build_mapping(body: NewSsoMapping) -> GroupMapping:
    if not is_storable_claim(body.group):
        raise ProblemError(422, errors={"group": "A group name can't contain control characters."})
    if body.role:
        return mappings.build_role_mapping(body.group, *body.parse_grant(body.role))
    if (team := find_team(body.team_id)) is None:
        raise ProblemError(422, errors={"role": "Set `role` or `team_id`."})
    if body.broker_id or body.vhost_pattern or body.permissions:
        raise ProblemError(422, errors={"team_id": "Without `role`, a mapping has no broker, vhosts or permissions."})
    return GroupMapping(group=body.group, team=team)


def _serialize_mapping(row: GroupMapping) -> dict[str, Any]:
    return {
        "id": row.pk,
        "group": row.group,
        "role": row.role or None,
        "broker_id": row.broker_id,
        "vhost_pattern": row.vhost_pattern,
        "permissions": row.permissions,
        "team_id": row.team_id,
    }
