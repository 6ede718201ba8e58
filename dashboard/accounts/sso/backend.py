"""Manages the sessions of members who sign in through single sign-on."""

from typing import Any

from django.contrib.auth import login
from django.contrib.auth.backends import BaseBackend
from django.http import HttpRequest

from dashboard.accounts import sign_ins
from dashboard.accounts.models import User
from dashboard.accounts.sso.claims import Profile, SsoError

BACKEND = "dashboard.accounts.sso.backend.SsoBackend"


class SsoBackend(BaseBackend):
    """An authentication backend that ends a member's session once their single sign-on access has expired."""

    def get_user(self, user_id: Any) -> User | None:
        user = User.objects.filter(pk=user_id, is_active=True).first()
        return None if user is None or user.has_access_expired else user


def start_session(request: HttpRequest, user: User) -> None:
    """Sign a member in. Warren doesn't ask for a second factor here, and leaves that to the identity provider."""
    # The browser's previous session may have just been deleted with the member's other expired sessions.
    request.session.flush()
    login(request, user, backend=BACKEND)
    request.__dict__.pop("_warren_rights", None)
    sign_ins.record_sign_in_or_sign_out(
        request, user, sign_ins.SIGN_IN, f"Method: {User.Kind(user.kind).label.lower()}."
    )


def audit_refused_sign_in(request: HttpRequest, error: SsoError, profile: Profile | None) -> None:
    """Record a refused sign-in in the audit log.

    The member is looked up by issuer and subject, because the username from the identity provider could belong to a
    different member in Warren.
    """
    if profile is None:
        sign_ins.record_refused_sign_in(request, sign_ins.NO_SUCH_USER, str(error))
        return
    user = User.objects.filter(identity__issuer=profile.issuer, identity__subject=profile.subject).first()
    who = user.username if user else f"{profile.username[:130]} (not a member)"
    sign_ins.record_refused_sign_in(
        request, who, str(error), user, {"issuer": profile.issuer, "subject": profile.subject}
    )
