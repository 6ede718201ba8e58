"""Determines which users have a second factor and which users need one."""

from allauth.mfa.models import Authenticator
from django.conf import settings
from django.db.models import QuerySet

from dashboard.accounts.models import Role, User


def get_factors(user: User) -> QuerySet[Authenticator]:
    """Return a user's authenticator app and passkeys. Recovery codes are excluded, because they are only a fallback."""
    factors = Authenticator.objects.filter(user=user).exclude(type=Authenticator.Type.RECOVERY_CODES)
    return factors.order_by("type", "pk")  # type: ignore[no-any-return]


def is_second_factor_required(user: User) -> bool:
    """Return whether the user is local, and has at least the role in WARREN_REQUIRE_SECOND_FACTOR anywhere."""
    lowest = settings.WARREN_REQUIRE_SECOND_FACTOR
    if not lowest or not user.is_local:
        return False
    return lowest == Role.VIEWER or user.grants.filter(role__in=[role for role in Role if role >= lowest]).exists()


def must_set_up_second_factor(user: User) -> bool:
    """Return whether a user must set up a second factor before accessing any other page."""
    return is_second_factor_required(user) and not get_factors(user).exists()
