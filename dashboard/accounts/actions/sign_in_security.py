"""Audited actions that revoke sessions and reset another member's two-factor authentication."""

from allauth.mfa.models import Authenticator
from django.db import transaction

from brokers.core.units.plurals import pluralize
from dashboard.accounts import sessions
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.models import Role, User
from dashboard.accounts.second_factor.models import CodeAttempts
from dashboard.accounts.second_factor.policy import get_factors
from dashboard.accounts.second_factor.summary import describe_factor


def revoke_session(actor: Actor, session: sessions.ActiveSession) -> None:
    """Sign one session out. Raises RefusedError."""
    user, intent = session.user, {"browser": session.browser, "ip_address": session.address}
    with act(actor, "user.session.revoke", needs=_get_required_role(actor, user), subject=user.username, intent=intent):
        sessions.end_session(session)


def revoke_all_sessions(actor: Actor, user: User, *, except_key: str | None = None) -> str:
    """Sign a member out everywhere, and return a status message. Raises RefusedError."""
    with act(actor, "user.session.revoke_all", needs=_get_required_role(actor, user), subject=user.username) as done:
        count = sum(session.key != except_key for session in sessions.list_active_sessions(user))
        sessions.end_sessions(user, except_key=except_key)
        done.detail = f"Revoked {count:,} {pluralize('session', count)}."
    return done.detail


def reset_second_factor(actor: Actor, user: User) -> str:
    """Delete a member's two-factor authentication methods and recovery codes, and sign the member out.

    Raises RefusedError and ActionRefusedError.
    """
    with act(actor, "user.second_factor.reset", needs=Role.ADMINISTRATOR, subject=user.username) as done:
        # A reset doesn't require the password, so a stolen session could use one to remove its own second factor.
        if actor.rights.user_id == user.pk:
            raise ActionRefusedError("You can't reset your own second factor. Remove it under “Sign-in security”.")
        names = [describe_factor(factor) for factor in get_factors(user)]
        if not names:
            raise ActionRefusedError(f"{user.username} has no second factor.")
        with transaction.atomic():
            Authenticator.objects.filter(user=user).delete()
            CodeAttempts.objects.filter(user=user).delete()
            sessions.end_sessions(user)
        done.record_change({"second_factors": names}, {"second_factors": []})
        done.detail = f"Removed the second factor of {user.username} and revoked their sessions."
    return done.detail


def _get_required_role(actor: Actor, user: User) -> Role | None:
    return None if actor.rights.user_id == user.pk else Role.ADMINISTRATOR
