"""Adds, changes and removes members and their grants.

These functions don't check permissions or write the audit log. Views and commands should use the `actions`
package, which does both.

The last global administrator with a local password can't be removed, so that someone can still sign in when single
sign-on is down.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager

import axes.utils
from allauth.mfa.models import Authenticator
from django.contrib.auth.hashers import UNUSABLE_PASSWORD_PREFIX
from django.contrib.auth.validators import UnicodeUsernameValidator
from django.core.exceptions import ValidationError
from django.db import transaction
from django.db.models import Exists, OuterRef, Q, QuerySet

from brokers.core import clock
from brokers.registry.models import Broker, BrokerObject
from brokers.teams.models import Team
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.grant_labels import describe_invalid_team_limit
from dashboard.accounts.models import Grant, Invitation, Permission, Role, User
from dashboard.accounts.passwords import generate_password
from dashboard.accounts.rights import increment_epoch, matches_vhost_pattern
from dashboard.accounts.sessions import end_sessions

USERNAME_MAX_LENGTH = 150


class LastAdministratorError(ActionRefusedError):
    """The change would remove the last administrator of all brokers."""


def get_local_administrators() -> QuerySet[User]:
    """Return the global administrators who can sign in with a password."""
    grants = Grant.objects.filter(role=Role.ADMINISTRATOR, broker=None, vhost_pattern="")
    users = User.objects.filter(pk__in=grants.values("user"), is_active=True, kind=User.Kind.LOCAL)
    return users.exclude(password__startswith=UNUSABLE_PASSWORD_PREFIX)


def count_local_administrators() -> int:
    return get_local_administrators().count()


def list_users_with_second_factor_status() -> QuerySet[User]:
    """Return all members, annotated with `has_second_factor`."""
    factors = Authenticator.objects.filter(user=OuterRef("pk")).exclude(type=Authenticator.Type.RECOVERY_CODES)
    return User.objects.annotate(has_second_factor=Exists(factors))


def clean_username(text: str) -> str:
    """Normalize a new member's username. Raises ValidationError if it is invalid or already taken, ignoring case."""
    username: str = User.normalize_username(text)
    UnicodeUsernameValidator(message="Use only alphanumeric characters and @ . + - _ in a username.")(username)
    if len(username) > USERNAME_MAX_LENGTH:
        raise ValidationError(f"Use at most {USERNAME_MAX_LENGTH} characters.")
    if User.objects.filter(username__iexact=username).exists():
        raise ValidationError(f"A member named {username} already exists.", code="taken")
    return username


@transaction.atomic
def create_user(username: str, kind: User.Kind) -> User:
    """Create a member without a password or grants. Raises ActionRefusedError if the name is taken."""
    # This locks the epoch's row, so concurrent requests for one name take turns.
    increment_epoch()
    if User.objects.filter(username__iexact=username).exists():
        raise ActionRefusedError(f"A member named {username} already exists.")
    user = User(username=username, kind=kind)
    user.set_unusable_password()
    user.save()
    return user


@transaction.atomic
def add_member(
    username: str,
    role: Role | None,
    broker: Broker | None = None,
    vhost_pattern: str = "",
    permissions: Iterable[Permission] = (),
    team: Team | None = None,
) -> tuple[User, str]:
    """Create a member, and return them with a temporary password that they must change at their first sign-in."""
    password = generate_password()
    user = create_user(username, User.Kind.LOCAL)
    user.must_change_password = True
    user.set_password(password)
    user.save()
    if role is not None:
        grant_role(user, role, broker, vhost_pattern, permissions, team)
    return user, password


def reset_password(user: User) -> str:
    """Set and return a temporary password, and clear any lockout. Sessions end, but API tokens keep working."""
    if not user.is_local:
        raise ActionRefusedError(f"{user.username} is not a local account and can't have a password.")
    Invitation.objects.filter(user=user).delete()
    password = generate_password()
    user.set_password(password)
    user.must_change_password, user.should_change_password = True, False
    user.save(update_fields=["password", "must_change_password", "should_change_password"])
    axes.utils.reset(username=user.username)
    return password


def set_password_chosen_by_user(user: User, password: str) -> None:
    """Set a password that the user chose. This ends their other sessions."""
    user.set_password(password)
    user.must_change_password = user.should_change_password = False
    user.save(update_fields=["password", "must_change_password", "should_change_password"])


def remove_password(user: User, kind: User.Kind) -> None:
    """Remove a member's password, end their sessions, and change their account type to `kind`.

    Raises LastAdministratorError if no administrator with a password would remain.
    """
    with _protect_last_administrator("You are the last local administrator of all brokers."):
        user.kind, user.access_expires_at = kind, clock.now()
        user.set_unusable_password()
        user.must_change_password = user.should_change_password = False
        user.save(
            update_fields=["kind", "access_expires_at", "password", "must_change_password", "should_change_password"]
        )
        end_sessions(user)


def grant_role(
    user: User,
    role: Role,
    broker: Broker | None,
    vhost_pattern: str = "",
    permissions: Iterable[Permission] = (),
    team: Team | None = None,
) -> Grant:
    """Give a user a role on a broker or its vhosts, or on all brokers if `broker` is None.

    This replaces the user's existing role for the same broker and vhosts, unless that role comes from a single sign-on
    group, or both are limited to different teams. The `permissions` and `team` apply only to the operator role. Raises
    LastAdministratorError if this would demote the last administrator.
    """
    with _protect_last_administrator(f"{user.username} is the last administrator of all brokers."):
        rows = Grant.objects.filter(user=user, broker=broker, vhost_pattern=vhost_pattern, group="")
        if team:
            rows = rows.filter(Q(team=None) | Q(team=team))
        row = rows.filter(team=team).first() or Grant(user=user, broker=broker, vhost_pattern=vhost_pattern, team=team)
        row.role = role.value
        row.extra_permissions = frozenset(permissions if role == Role.OPERATOR else ())
        row.save()
        rows.exclude(pk=row.pk).delete()
    return row


def set_permissions(row: Grant, permissions: Collection[Permission]) -> None:
    """Set an operator's optional permissions. Raises ActionRefusedError if the grant was deleted or changed role."""
    _refuse_if_role_comes_from_group(row)
    if row.team_id and (error := describe_invalid_team_limit(row.role, permissions)):
        raise ActionRefusedError(error)
    with transaction.atomic():
        fresh = Grant.objects.select_for_update().filter(pk=row.pk, role=Role.OPERATOR).first()
        if fresh is None:
            raise ActionRefusedError("Someone else just changed this role. Reload the page and try again.")
        fresh.extra_permissions = frozenset(permissions)
        fresh.save()


def revoke_grant(row: Grant) -> None:
    """Delete a grant. Raises LastAdministratorError."""
    _refuse_if_role_comes_from_group(row)
    with _protect_last_administrator("This member is the last administrator of all brokers."):
        row.delete()


def deactivate_user(user: User) -> None:
    """Disable a user's sign-in, tokens and permissions. Raises LastAdministratorError."""
    with _protect_last_administrator(f"{user.username} is the last active administrator of all brokers."):
        user.is_active = False
        user.save(update_fields=["is_active"])


def activate_user(user: User) -> None:
    """Reactivate a user with their previous grants. Earlier sessions and tokens remain invalid."""
    with transaction.atomic():
        # Lock the row, so that the user can't sign in before the old sessions are deleted.
        if User.objects.select_for_update().get(pk=user.pk).is_active:
            return
        end_sessions(user)
        user.api_tokens.all().delete()
        Invitation.objects.filter(user=user).update(expires_at=clock.now())
        user.is_active = True
        user.save(update_fields=["is_active"])


def delete_user(user: User) -> None:
    """Delete a user with their grants and tokens, but not their audit log entries. Raises LastAdministratorError."""
    with _protect_last_administrator(f"{user.username} is the last administrator of all brokers."):
        user.delete()


def find_matching_vhosts(broker: Broker, pattern: str) -> tuple[list[str], int]:
    """Return the sorted names of the vhosts that match a pattern, and the broker's total number of vhosts."""
    vhost_objects = BrokerObject.objects.filter(broker=broker, kind="vhost", gone_ms=None)
    names = list(vhost_objects.order_by("name").values_list("name", flat=True))
    return [name for name in names if matches_vhost_pattern(pattern, name)], len(names)


def _refuse_if_role_comes_from_group(row: Grant) -> None:
    if row.group:
        raise ActionRefusedError(
            f"This role comes from the group “{row.group}”. Change the group's mapping in Settings › Members."
        )


@contextmanager
def _protect_last_administrator(otherwise: str) -> Iterator[None]:
    with transaction.atomic():
        # The epoch row stays locked until the commit, which serializes concurrent removals of the last two
        # administrators.
        increment_epoch()
        before = count_local_administrators()
        yield
        if before and not count_local_administrators():
            raise LastAdministratorError(f"{otherwise} Give this role to another member who has a password first.")
