"""Updates a member's roles, teams and access expiry to match their single sign-on groups."""

from datetime import datetime
from typing import Any

from django.conf import settings
from django.db import transaction

from brokers.core import clock
from brokers.teams.models import Membership
from dashboard.accounts.audit import ActionSource, Actor, act
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import Grant, User
from dashboard.accounts.rights import NOBODY, increment_epoch
from dashboard.accounts.sessions import end_sessions
from dashboard.accounts.sso.mappings import ResolvedGroups, resolve_groups
from dashboard.accounts.sso.models import GroupMapping, Identity, SyncedMembership

ACTOR = Actor(NOBODY, ActionSource.SSO, "Single sign-on")


def sync_member_access(identity_id: int) -> None:
    """Update a member's roles, teams and access expiry from the groups in their `Identity`, and audit any change."""
    identity = Identity.objects.select_related("user").filter(pk=identity_id).first()
    if identity is None:
        return
    entitlement = resolve_groups(identity.groups)
    if _is_member_in_sync(identity, entitlement):
        if entitlement.can_sign_in:
            # A concurrent change that has just ended the access must win.
            unchanged = User.objects.filter(pk=identity.user_id, access_expires_at=identity.user.access_expires_at)
            unchanged.update(access_expires_at=_compute_access_expiry(identity, entitlement))
        return
    intent = {"groups": identity.groups, "revoked_by_provider": identity.revoked}
    with act(ACTOR, "user.sync_groups", needs=None, subject=identity.user.username, intent=intent) as done:
        with transaction.atomic():
            # This locks the epoch's row, so the groups and mappings are read again after any concurrent change.
            increment_epoch()
            identity = Identity.objects.select_related("user").filter(pk=identity_id).first()
            if identity is None:
                return
            before = _summarize_access(identity.user)
            _apply_roles_and_teams(identity, resolve_groups(identity.groups))
            after = _summarize_access(identity.user)
        done.record_change(before, after)
        if before["has_access"] and not after["has_access"]:
            done.detail = "Access ended. Sessions and API tokens no longer work."


def sync_members_of_group(group: str) -> None:
    """Update all members of a group after its mappings have changed."""
    for pk, groups in list(Identity.objects.values_list("pk", "groups")):
        if group in groups:
            sync_member_access(pk)


def _compute_access_expiry(identity: Identity, entitlement: ResolvedGroups) -> datetime:
    if entitlement.can_sign_in:
        expiry: datetime = identity.confirmed_at + settings.WARREN_SSO.max_age
        return expiry
    now = clock.now()
    return min(now, identity.user.access_expires_at or now)


def _get_grant_key(row: Grant | GroupMapping) -> tuple[object, ...]:
    return row.group, row.role, row.broker_id, row.vhost_pattern, row.extra_permissions, row.team_id


def _is_member_in_sync(identity: Identity, entitlement: ResolvedGroups) -> bool:
    user = identity.user
    teams = {row.team_id for row in entitlement.teams}
    memberships = dict(Membership.objects.filter(user=user).values_list("team_id", "synced"))
    return (
        user.has_access_expired == (_compute_access_expiry(identity, entitlement) <= clock.now())
        and set(map(_get_grant_key, user.grants.exclude(group=""))) == set(map(_get_grant_key, entitlement.roles))
        and {team for team, synced in memberships.items() if synced} <= teams <= memberships.keys()
    )


def _apply_roles_and_teams(identity: Identity, entitlement: ResolvedGroups) -> None:
    user = identity.user
    missing = {_get_grant_key(row): row for row in entitlement.roles}
    for grant in user.grants.exclude(group=""):
        if missing.pop(_get_grant_key(grant), None) is None:
            grant.delete()
    for row in missing.values():
        grant = Grant(user=user, group=row.group, role=row.role, broker=row.broker, vhost_pattern=row.vhost_pattern)
        grant.team = row.team
        grant.extra_permissions = row.extra_permissions
        grant.save()

    teams = {row.team_id for row in entitlement.teams if row.team_id}
    Membership.objects.filter(user=user, synced__isnull=False).exclude(team__in=teams).delete()
    for team_id in teams:
        membership, created = Membership.objects.get_or_create(user=user, team_id=team_id)
        if created:
            SyncedMembership.objects.create(membership=membership)

    had_expired = user.has_access_expired
    user.access_expires_at = _compute_access_expiry(identity, entitlement)
    user.save(update_fields=["access_expires_at"])
    # An expired session is kept so that the sign-in page can explain what happened. It must not work again.
    if had_expired and not user.has_access_expired and user.last_login:
        end_sessions(user)


def _summarize_access(user: User) -> dict[str, Any]:
    return {
        "has_access": not user.has_access_expired,
        "roles": sorted(map(describe_grant, user.grants.exclude(group="").select_related("broker"))),
        "teams": sorted(user.teams.values_list("name", flat=True)),
    }
