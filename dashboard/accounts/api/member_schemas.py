"""Request and response bodies for members, grants and group mappings."""

import datetime as dt
from typing import Annotated, Any, Literal

from ninja import Schema
from pydantic import AfterValidator, Field, WithJsonSchema

from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.api.broker_names import SentBrokerId
from dashboard.accounts.api.tokens import Token
from dashboard.accounts.grant_labels import describe_invalid_team_limit
from dashboard.accounts.models import Grant, Permission, Role, User
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.quantities import Days
from dashboard.core.api.schemas import Moment, PageQuery, SentId, StrictSchema, Text, format_timestamp


def _validate_permission_name(name: str) -> str:
    if name not in Permission.values:
        raise ValueError(f"Choose from: {', '.join(Permission.values)}.")
    return name


RoleName = Literal["viewer", "operator", "administrator"]
MemberKind = Literal["local", "oidc", "proxy", "service"]
PermissionName = Annotated[
    str, AfterValidator(_validate_permission_name), WithJsonSchema({"type": "string", "enum": list(Permission.values)})
]
PERMISSIONS = "An operator's additional permissions. `look` allows peeking. Administrators have all permissions."
TEAM = "Limits an operator to the queues that this team owns."


class GrantScope(StrictSchema):
    """The broker and vhosts to which a role applies, and any additional permissions."""

    broker_id: SentBrokerId | None = Field(None, description="Null for all brokers.")
    vhost_pattern: Text = Field("", max_length=255, description="A glob such as `tenant-*`. Requires `broker_id`.")
    permissions: list[PermissionName] = Field([], max_length=20, description=PERMISSIONS)
    team_id: SentId | None = Field(None, description=TEAM)

    def parse_grant(self, role: str) -> tuple[Role, Broker | None, str, frozenset[Permission], Team | None]:
        """Validate the grant and return its parts. Raises ProblemError (422)."""
        if self.vhost_pattern and self.broker_id is None:
            raise ProblemError(422, errors={"vhost_pattern": "A vhost pattern requires `broker_id`."})
        if self.permissions and role == Role.VIEWER:
            raise ProblemError(422, errors={"permissions": "Viewers can't have additional permissions."})
        if self.team_id and (error := describe_invalid_team_limit(role, self.permissions)):
            raise ProblemError(422, errors={"team_id": error})
        permissions = frozenset(map(Permission, self.permissions))
        return Role(role), find_broker(self.broker_id), self.vhost_pattern, permissions, find_team(self.team_id)


class NewMemberGrant(GrantScope):
    """A role to grant to a member."""

    role: RoleName


class MemberGrant(Schema):
    """A role that a member has, and the brokers and vhosts to which it applies."""

    id: int
    role: RoleName
    broker_id: int | None = Field(description="Null for all brokers.")
    vhost_pattern: str = Field(description="Empty for the whole broker.")
    permissions: list[PermissionName] = Field(description=PERMISSIONS)
    team_id: int | None = Field(description=TEAM)
    group: str | None = Field(description="The single sign-on group that the role comes from, or null.")


class Member(Schema):
    """A Warren user or service account."""

    id: int
    username: str
    kind: MemberKind = Field(description="How the member authenticates. A `local` member has a password.")
    active: bool
    second_factor: bool | None = Field(description="Whether a second factor is set up. Null unless `kind` is `local`.")
    created_at: Moment
    last_sign_in_at: Moment | None
    access_expires_at: Moment | None = Field(
        description="For single sign-on: when sessions and tokens stop working, unless the account is verified again."
    )
    invitation_expires_at: Moment | None = Field(description="Null unless an invitation is pending or has expired.")
    grants: list[MemberGrant]


class CreatedMember(Member):
    """A new member."""

    invitation_url: str | None = Field(description="Returned only once. Null for a service account.")


class NewMember(StrictSchema):
    """A local member or service account to add.

    Single sign-on users don't need to be added, because Warren creates them when they first sign in.
    """

    username: Text = Field(min_length=1, max_length=150)
    kind: Literal["local", "service"] = Field("local", description="A `local` member gets an invitation link.")
    grant: NewMemberGrant | None = Field(None, description="The member's first role.")


class MemberChange(StrictSchema):
    """A change to a member."""

    active: bool = Field(strict=True, description="Activating a deactivated member deletes their old API tokens.")


class MembersQuery(PageQuery):
    """Filters for members."""

    q: Text = Field("", max_length=150, description="Only usernames that contain this text, ignoring case.")
    kind: MemberKind | None = None


class MemberInvitation(Schema):
    """A single-use link with which a member chooses a password."""

    url: str
    expires_at: Moment


class NewServiceToken(StrictSchema):
    """An API token for a service account."""

    name: Text = Field(min_length=1, max_length=80)
    days: Days = Field(90, strict=True, ge=0, le=36_500, description="Days until the token expires. 0 for never.")
    role: RoleName = Field("administrator", description="The token's maximum role. It never exceeds the account's.")
    broker_id: SentBrokerId | None = Field(None, description="Limits the token to one broker.")
    team_id: SentId | None = Field(None, description="Limits the token to the queues that this team owns.")
    assistants_act: bool = Field(default=False, strict=True, description="Lets AI assistants replay and purge.")
    allow_message_loss: bool = Field(
        default=False, strict=True, description="Lets gateway requests destroy messages as a side effect."
    )


class CreatedServiceToken(Token):
    """A new API token."""

    token: str = Field(description="The secret. Returned only once.")


def find_broker(broker_id: int | None) -> Broker | None:
    """Return the broker with this ID, or None if no ID is given. Raises ProblemError (422) if it doesn't exist."""
    broker = Broker.objects.filter(pk=broker_id).first() if broker_id else None
    if broker_id and broker is None:
        raise ProblemError(422, errors={"broker_id": "This broker doesn't exist."})
    return broker


def find_team(team_id: int | None) -> Team | None:
    """Return the team with this ID, or None if no ID is given. Raises ProblemError (422)."""
    team = Team.objects.filter(pk=team_id).first() if team_id else None
    if team_id and team is None:
        raise ProblemError(422, errors={"team_id": "This team doesn't exist."})
    return team


def serialize_grant(row: Grant) -> dict[str, Any]:
    return {
        "id": row.pk,
        "role": row.role,
        "broker_id": row.broker_id,
        "vhost_pattern": row.vhost_pattern,
        "permissions": sorted(permission.value for permission in row.extra_permissions),
        "team_id": row.team_id,
        "group": row.group or None,
    }


def serialize_member(user: User) -> dict[str, Any]:
    """Serialize a member. The user must be annotated with `has_second_factor`."""
    invitation = getattr(user, "invitation", None)
    return {
        "id": user.pk,
        "username": user.username,
        "kind": user.kind,
        "active": user.is_active,
        "second_factor": user.has_second_factor if user.is_local else None,  # type: ignore[attr-defined]
        "created_at": format_rfc3339(user.date_joined),
        "last_sign_in_at": format_rfc3339(user.last_login),
        "access_expires_at": format_rfc3339(user.access_expires_at),
        "invitation_expires_at": format_rfc3339(invitation and invitation.expires_at),
        "grants": [serialize_grant(row) for row in sorted(user.grants.all(), key=lambda row: row.pk)],
    }


def format_rfc3339(at: dt.datetime | None) -> str | None:
    return format_timestamp(at.timestamp() * 1000 if at else None)
