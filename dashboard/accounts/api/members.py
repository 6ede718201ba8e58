"""`/members`: Warren's users and service accounts, with their grants and tokens."""

from datetime import timedelta
from http import HTTPStatus
from typing import Any

from django.core.exceptions import ValidationError
from django.db.models import QuerySet
from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.core import clock
from dashboard.accounts import invitations, members
from dashboard.accounts.actions import members as acting
from dashboard.accounts.api import member_schemas as shapes
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.member_schemas import MembersQuery, serialize_grant, serialize_member
from dashboard.accounts.api.tokens import Token, serialize_token
from dashboard.accounts.guards import require_role
from dashboard.accounts.models import ApiToken, Invitation, Role, User
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["members"])
_MEMBER = "/members/{id:member_id}"


@router.get("/members", operation_id="list_members", response=Page[shapes.Member], summary="List members")
def list_members(request: HttpRequest, query: Query[MembersQuery]) -> dict[str, Any]:
    """List members with their grants, sorted by username.

    Like all member endpoints, this requires the administrator role on all brokers.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    rows = _get_member_queryset().filter(username__icontains=query.q).order_by("username")
    if query.kind:
        rows = rows.filter(kind=query.kind)
    return build_page(request, query, [serialize_member(user) for user in rows[query.page_slice]], rows.count())


@router.post("/members", operation_id="add_member", response={201: shapes.CreatedMember}, summary="Add a member")
def add_member(request: HttpRequest, response: HttpResponse, body: shapes.NewMember) -> Status[dict[str, Any]]:
    """Invite a local member, or create a service account."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    try:
        username = members.clean_username(body.username)
    except ValidationError as error:
        raise ProblemError(409 if error.code == "taken" else 422, errors={"username": error.messages[0]}) from error
    grant = body.grant.parse_grant(body.grant.role) if body.grant else (None, None, "", frozenset(), None)
    credential = acting.Credential.SERVICE if body.kind == "service" else acting.Credential.INVITATION
    user, secret = acting.add_member(get_api_actor(request), username, *grant, credential=credential)
    response.headers["Location"] = f"{API_ROOT}/members/{user.pk}"
    url = invitations.build_invitation_url(request, secret) if secret else None
    return Status(HTTPStatus.CREATED, serialize_member(_get_member_or_404(request, user.pk)) | {"invitation_url": url})


@router.get(_MEMBER, operation_id="get_member", response=shapes.Member, summary="Get a member")
def get_member(request: HttpRequest, member_id: int) -> dict[str, Any]:
    """Return a member with their grants."""
    return serialize_member(_get_member_or_404(request, member_id))


@router.patch(_MEMBER, operation_id="change_member", response=shapes.Member, summary="Activate or deactivate a member")
def change_member(request: HttpRequest, member_id: int, body: shapes.MemberChange) -> dict[str, Any]:
    """Activate or deactivate a member.

    A deactivated member's sessions and API tokens stop working, but their grants are kept.
    """
    member = _get_member_or_404(request, member_id)
    if member.is_active != body.active:
        (acting.activate_member if body.active else acting.deactivate_member)(get_api_actor(request), member)
    return serialize_member(member)


@router.delete(_MEMBER, operation_id="remove_member", response={204: None}, summary="Remove a member")
def remove_member(request: HttpRequest, member_id: int) -> Status[None]:
    """Remove a member with their grants and tokens. The last local administrator can't be removed."""
    acting.remove_member(get_api_actor(request), _get_member_or_404(request, member_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post(f"{_MEMBER}/grants", operation_id="add_member_grant", response=shapes.MemberGrant, summary="Grant a role")
def add_member_grant(request: HttpRequest, member_id: int, body: shapes.NewMemberGrant) -> dict[str, Any]:
    """Grant a role to a member.

    If the member already has a role on the same broker and vhosts, the new role replaces it, unless the existing role
    comes from a single sign-on group.
    """
    member = _get_member_or_404(request, member_id)
    return serialize_grant(acting.grant_role(get_api_actor(request), member, *body.parse_grant(body.role)))


@router.delete(
    _MEMBER + "/grants/{id:grant_id}", operation_id="remove_member_grant", response={204: None}, summary="Revoke a role"
)
def remove_member_grant(request: HttpRequest, member_id: int, grant_id: int) -> Status[None]:
    """Revoke a member's role.

    A role that comes from a single sign-on group can't be revoked here. Change the group or its mapping instead.
    """
    row = _get_member_or_404(request, member_id).grants.filter(pk=grant_id).first()
    if row is None:
        raise Http404("This grant doesn't exist.")
    acting.revoke_role(get_api_actor(request), row)
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post(
    f"{_MEMBER}/invitation",
    operation_id="invite_member",
    response=shapes.MemberInvitation,
    summary="Create a new invitation link",
)
def invite_member(request: HttpRequest, member_id: int) -> dict[str, Any]:
    """Create a new invitation link for a member who has not chosen a password yet.

    The member's previous link stops working.
    """
    member = _get_member_or_404(request, member_id)
    url = invitations.build_invitation_url(request, acting.reinvite_member(get_api_actor(request), member))
    return {"url": url, "expires_at": shapes.format_rfc3339(Invitation.objects.get(user=member).expires_at)}


@router.get(
    f"{_MEMBER}/tokens", operation_id="list_member_tokens", response=Page[Token], summary="List a member's API tokens"
)
def list_member_tokens(request: HttpRequest, member_id: int, query: Query[PageQuery]) -> dict[str, Any]:
    """List a member's tokens, newest first."""
    rows = list(_get_member_or_404(request, member_id).api_tokens.order_by("-pk"))
    return build_page(request, query, [serialize_token(request, row) for row in rows[query.page_slice]], len(rows))


@router.post(
    f"{_MEMBER}/tokens",
    operation_id="add_member_token",
    response={201: shapes.CreatedServiceToken},
    summary="Create a service account token",
)
def add_member_token(request: HttpRequest, member_id: int, body: shapes.NewServiceToken) -> Status[dict[str, Any]]:
    """Create an API token for a service account.

    Members who are not service accounts must create their tokens themselves.
    """
    text, row = acting.create_service_token(
        get_api_actor(request),
        _get_member_or_404(request, member_id),
        body.name,
        clock.now() + timedelta(days=body.days) if body.days else None,
        Role(body.role),
        shapes.find_broker(body.broker_id),
        shapes.find_team(body.team_id),
        assistants_act=body.assistants_act,
        allow_message_loss=body.allow_message_loss,
    )
    return Status(HTTPStatus.CREATED, serialize_token(request, row).model_dump() | {"token": text})


@router.delete(
    _MEMBER + "/tokens/{id:token_id}",
    operation_id="remove_member_token",
    response={204: None},
    summary="Revoke a member's API token",
)
def remove_member_token(request: HttpRequest, member_id: int, token_id: int) -> Status[None]:
    """Revoke a token immediately."""
    row = ApiToken.objects.filter(user=_get_member_or_404(request, member_id), pk=token_id).first()
    if row is None:
        raise Http404("This token doesn't exist.")
    acting.revoke_token(get_api_actor(request), row)
    return Status(HTTPStatus.NO_CONTENT, None)


def _get_member_queryset() -> QuerySet[User]:
    return members.list_users_with_second_factor_status().select_related("invitation").prefetch_related("grants")


def _get_member_or_404(request: HttpRequest, member_id: int) -> User:
    """Check that the requester is an administrator, then return the member or raise Http404."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    member = _get_member_queryset().filter(pk=member_id).first()
    if member is None:
        raise Http404("This member doesn't exist.")
    return member
