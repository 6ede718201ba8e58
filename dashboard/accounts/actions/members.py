"""Audited actions on members (Warren's users), their roles and their API tokens.

Granting or revoking a role on one broker requires the administrator role on that broker. The other actions require it
on all brokers. The functions raise RefusedError if the actor lacks the role, and ActionRefusedError if the action isn't
possible for that member.
"""

from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime
from enum import StrEnum

from django.db import transaction

from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts import invitations, members, tokens
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.grant_labels import describe_grant, describe_role
from dashboard.accounts.models import ApiToken, Grant, Permission, Role, User


class Credential(StrEnum):
    """How a new member first authenticates."""

    INVITATION = "invitation"
    PASSWORD = "password"  # noqa: S105 - a name, not a password
    SERVICE = "service"


def add_member(
    actor: Actor,
    username: str,
    role: Role | None,
    broker: Broker | None,
    vhost_pattern: str = "",
    permissions: Collection[Permission] = (),
    team: Team | None = None,
    *,
    credential: Credential = Credential.PASSWORD,
    audited_on: Broker | None = None,
) -> tuple[User, str]:
    """Add a member with an initial role, and return the member and a secret for the first sign-in.

    Depending on `credential`, the secret is a temporary password, an invitation token, or "" for a service account. If
    `audited_on` is given, the action is authorized and logged as an action on that broker.
    """
    words = describe_role(role, broker, vhost_pattern, permissions, team) if role else None
    intent = {"grant": words} | ({} if credential == Credential.PASSWORD else {"type": credential.value})
    with (
        act(actor, "user.add", needs=Role.ADMINISTRATOR, broker=audited_on, subject=username, intent=intent),
        transaction.atomic(),
    ):
        if credential == Credential.PASSWORD:
            return members.add_member(username, role, broker, vhost_pattern, permissions, team)
        is_service = credential == Credential.SERVICE
        user = members.create_user(username, User.Kind.SERVICE if is_service else User.Kind.LOCAL)
        if role:
            members.grant_role(user, role, broker, vhost_pattern, permissions, team)
        return user, "" if is_service else invitations.create_invitation(user)


def reinvite_member(actor: Actor, member: User) -> str:
    """Replace a member's invitation, and return the secret for the new invitation link."""
    with _audit_member_action(actor, "user.invite", member):
        return invitations.create_invitation(member)


def grant_role(
    actor: Actor,
    member: User,
    role: Role,
    broker: Broker | None,
    vhost_pattern: str = "",
    permissions: Collection[Permission] = (),
    team: Team | None = None,
) -> Grant:
    """Give a member a role. It replaces any role that they have for the same broker and vhost pattern."""
    with _audit_grant_change(
        actor, "user.grant", member, broker, describe_role(role, broker, vhost_pattern, permissions, team)
    ):
        return members.grant_role(member, role, broker, vhost_pattern, permissions, team)


def set_grant_permissions(actor: Actor, row: Grant, permissions: Collection[Permission]) -> str:
    """Set the extra permissions that come with a member's operator role. Return a description of the updated role."""
    words = describe_role(Role(row.role), row.broker, row.vhost_pattern, permissions, row.team)
    with _audit_grant_change(actor, "user.grant", row.user, row.broker, words):
        members.set_permissions(row, permissions)
    return words


def revoke_role(actor: Actor, row: Grant) -> str:
    """Revoke a member's role, and return a description of the role that was revoked."""
    words = describe_grant(row)
    with _audit_grant_change(actor, "user.withdraw", row.user, row.broker, words):
        members.revoke_grant(row)
    return words


def reset_password(actor: Actor, member: User) -> str:
    """Set a temporary password and return it."""
    with _audit_member_action(actor, "user.reset_password", member):
        return members.reset_password(member)


def activate_member(actor: Actor, member: User) -> None:
    with _audit_member_action(actor, "user.activate", member) as done:
        was_active = member.is_active
        members.activate_user(member)
        done.record_change({"active": was_active}, {"active": True})


def deactivate_member(actor: Actor, member: User) -> None:
    """Block a member's sessions and API tokens until the member is reactivated."""
    with _audit_member_action(actor, "user.deactivate", member) as done:
        was_active = member.is_active
        members.deactivate_user(member)
        done.record_change({"active": was_active}, {"active": False})


def remove_member(actor: Actor, member: User) -> None:
    """Remove a member with their roles and tokens."""
    with _audit_member_action(actor, "user.remove", member) as done:
        before = _list_roles_for_audit(member)
        members.delete_user(member)
        done.record_change(before, None)


def create_service_token(
    actor: Actor,
    account: User,
    name: str,
    expires: datetime | None,
    role: Role,
    broker: Broker | None,
    team: Team | None = None,
    *,
    assistants_act: bool,
    allow_message_loss: bool,
) -> tuple[str, ApiToken]:
    """Create an API token for a service account, and return the plaintext token and its record."""
    options = {"assistants_act": assistants_act, "allow_message_loss": allow_message_loss}
    intent = tokens.build_token_audit_details(name, expires, role, broker, team, **options)
    with act(actor, "user.api_token.create", needs=Role.ADMINISTRATOR, subject=account.username, intent=intent) as done:
        if account.kind != User.Kind.SERVICE:
            raise ActionRefusedError("You can create tokens only for service accounts. Other members create their own.")
        if not account.is_active:
            raise ActionRefusedError("Activate this service account before you create a token.")
        if account.api_tokens.count() >= tokens.MAX_PER_MEMBER:
            raise ActionRefusedError(f"A member can have up to {tokens.MAX_PER_MEMBER} tokens. Revoke one first.")
        text, row = tokens.create_token(account, name, expires, role, broker, team, **options)
        done.detail = f"The token starts with {row.prefix}."
    return text, row


def revoke_token(actor: Actor, row: ApiToken) -> None:
    intent = {"name": row.name, "begins": row.prefix}
    with act(actor, "user.api_token.revoke", needs=Role.ADMINISTRATOR, subject=row.user.username, intent=intent):
        row.delete()


def _audit_member_action(actor: Actor, action: str, member: User) -> AbstractContextManager[AuditedAction]:
    return act(actor, action, needs=Role.ADMINISTRATOR, subject=member.username)


@contextmanager
def _audit_grant_change(actor: Actor, action: str, member: User, broker: Broker | None, words: str) -> Iterator[None]:
    intent = {"grant": words}
    with act(actor, action, needs=Role.ADMINISTRATOR, broker=broker, subject=member.username, intent=intent) as done:
        # The broker's administrators can read this entry, so it must not name other brokers.
        before = _list_roles_for_audit(member, broker=broker)
        yield
        done.record_change(before, _list_roles_for_audit(member, broker=broker))


def _list_roles_for_audit(member: User, **filters: Broker | None) -> dict[str, list[str]]:
    return {"roles": sorted(map(describe_grant, member.grants.filter(**filters).select_related("broker")))}
