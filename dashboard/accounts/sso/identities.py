"""Maps authenticated single sign-on accounts to Warren members, creating or linking members as needed."""

import re
from itertools import count
from typing import Any

from allauth.mfa.models import Authenticator
from django.conf import settings
from django.db import IntegrityError, transaction

from brokers.core import clock
from brokers.core.units.plurals import pluralize
from brokers.registry.credentials import get_fernet
from dashboard.accounts import members
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.models import User
from dashboard.accounts.sso.claims import Profile, SsoError
from dashboard.accounts.sso.mappings import resolve_groups
from dashboard.accounts.sso.models import PROXY_ISSUER, Identity
from dashboard.accounts.sso.sync import ACTOR, sync_member_access

_GROUPS_SHOWN = 10
_DEACTIVATED = "Your Warren account is deactivated. Contact an administrator."


def get_or_create_authorized_member(profile: Profile) -> User:
    """Return the member for a single sign-on account, creating the member on their first sign-in.

    The member's roles are updated from the account's groups. Raises SsoError if the member may not sign in.
    """
    identity = _find_identity(profile)
    if identity is None:
        _require_role(profile)
        identity = _create_member(profile)
    Identity.objects.filter(pk=identity.pk).update(**build_identity_updates(profile, identity))
    sync_member_access(identity.pk)
    user = User.objects.filter(pk=identity.user_id, is_active=True).first()
    if user is None:
        raise SsoError(_DEACTIVATED)
    if user.has_access_expired:
        raise SsoError(_explain_why_user_has_no_role(profile.groups))
    return user


def validate_member_can_sign_in(profile: Profile) -> None:
    """Raise SsoError if this account would be refused at sign-in. Nothing is saved."""
    identity = _find_identity(profile)
    if identity and not identity.user.is_active:
        raise SsoError(_DEACTIVATED)
    _require_role(profile)
    if identity is None:
        _choose_username(profile)


def link_account(actor: Actor, user: User, profile: Profile) -> None:
    """Switch a member from password sign-in to single sign-on. Raises SsoError if this is refused.

    Before calling this, verify both the member's password and their single sign-on account.
    """
    _require_role(profile)
    try:
        with act(actor, "user.link", needs=None, subject=user.username, intent=_build_audit_details(profile)) as done:
            _convert_user_to_sso(user, profile)
            done.record_change({"sign_in": User.Kind.LOCAL.label}, {"sign_in": _get_user_kind(profile).label})
    except ActionRefusedError as error:
        raise SsoError(str(error)) from error


def build_identity_updates(profile: Profile, identity: Identity) -> dict[str, Any]:
    """Return the `Identity` field values to save after the provider or proxy has confirmed an account."""
    now = clock.now()
    fields = {
        "groups": list(profile.groups),
        "groups_in_userinfo": profile.groups_in_userinfo or (identity.groups_in_userinfo and not profile.groups),
        "confirmed_at": now,
        "checked_at": now,
        "check_error": "",
        "revoked": False,
        "isolated_failures": 0,
    }
    # Some providers send a refresh token only at the first sign-in.
    return fields | (
        {"sealed_refresh_token": encrypt_refresh_token(profile.refresh_token)} if profile.refresh_token else {}
    )


def explain_why_session_ended(identity: Identity) -> str:
    if identity.revoked:
        return "You were signed out because the identity provider ended your session or removed your account."
    if identity.isolated_failures and not identity.groups:
        return "You were signed out because the identity provider repeatedly failed to verify your account."
    if not resolve_groups(identity.groups).can_sign_in:
        return "You were signed out because none of your groups has a role in Warren anymore."
    hours = round(settings.WARREN_SSO.max_age.total_seconds() / 3600)
    return f"Your session expired because Warren couldn't verify your account for {hours} {pluralize('hour', hours)}."


def encrypt_refresh_token(refresh_token: str) -> bytes:
    return get_fernet().encrypt(refresh_token.encode())


def _find_identity(profile: Profile) -> Identity | None:
    return Identity.objects.select_related("user").filter(issuer=profile.issuer, subject=profile.subject).first()


def _get_user_kind(profile: Profile) -> User.Kind:
    return User.Kind.PROXY if profile.issuer == PROXY_ISSUER else User.Kind.OIDC


def _build_audit_details(profile: Profile) -> dict[str, str]:
    return {"issuer": profile.issuer, "subject": profile.subject}


def _require_role(profile: Profile) -> None:
    if not resolve_groups(profile.groups).can_sign_in:
        raise SsoError(_explain_why_user_has_no_role(profile.groups))


def _explain_why_user_has_no_role(groups: tuple[str, ...]) -> str:
    if not groups:
        return "The identity provider sent no groups for your account, so you have no role. Contact an administrator."
    names = ", ".join(f"“{name}”" for name in groups[:_GROUPS_SHOWN])
    more = f" and {len(groups) - _GROUPS_SHOWN:,} more" if len(groups) > _GROUPS_SHOWN else ""
    return f"None of your groups has a role in Warren. Ask an administrator for access. Your groups: {names}{more}."


def _create_member(profile: Profile) -> Identity:
    username = _choose_username(profile)
    try:
        with act(ACTOR, "user.add", needs=None, subject=username, intent=_build_audit_details(profile)):
            try:
                with transaction.atomic():
                    user = User(username=username, kind=_get_user_kind(profile), access_expires_at=clock.now())
                    user.set_unusable_password()
                    user.save()
                    return _create_identity(user, profile)
            except IntegrityError as error:
                raise ActionRefusedError("Another request added this member at the same time.") from error
    except ActionRefusedError as error:
        identity = _find_identity(profile)
        if identity is None:
            raise SsoError(f"{error} Try again.") from error
        return identity


def _choose_username(profile: Profile) -> str:
    base = re.sub(r"[^\w.@+-]+", "-", User.normalize_username(profile.username.strip()))[:140]
    if User.objects.filter(username__iexact=base, kind=User.Kind.LOCAL).exists():
        raise SsoError(
            f"A member named “{base}” already exists. If that account is yours, sign in with your password and choose "
            "“Link single sign-on” in the account menu. Otherwise, contact an administrator."
        )
    candidates = (base if number == 1 else f"{base}-{number}" for number in count(1))
    return next(name for name in candidates if not User.objects.filter(username__iexact=name).exists())


def _convert_user_to_sso(user: User, profile: Profile) -> None:
    if existing := _find_identity(profile):
        raise ActionRefusedError(
            f"This account is already linked to the member “{existing.user.username}”. Ask an administrator to remove "
            "that member first."
        )
    try:
        with transaction.atomic():
            members.remove_password(user, _get_user_kind(profile))
            Authenticator.objects.filter(user=user).delete()
            _create_identity(user, profile)
    except IntegrityError as error:
        raise ActionRefusedError("Another request linked this account at the same time.") from error


def _create_identity(user: User, profile: Profile) -> Identity:
    now = clock.now()
    return Identity.objects.create(
        user=user,
        issuer=profile.issuer,
        subject=profile.subject,
        groups=list(profile.groups),
        confirmed_at=now,
        checked_at=now,
    )
