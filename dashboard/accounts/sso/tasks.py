"""The periodic task that rechecks the access of single sign-on members."""

from datetime import timedelta

from django.conf import settings

from brokers.core import clock
from brokers.jobs.periodic.parts import record_failure
from dashboard.accounts.models import User
from dashboard.accounts.rights import increment_epoch


def recheck_members() -> None:
    """Refresh members' groups from the provider, and close the WebSockets of those whose access has just expired."""
    now = clock.now()
    if User.objects.filter(access_expires_at__range=(now - timedelta(minutes=5), now)).exists():
        increment_epoch()
    if settings.WARREN_SSO.oidc:
        from dashboard.accounts.sso import recheck  # noqa: PLC0415 - saves memory if no provider is configured

        recheck.refresh_members_due_for_check(settings.WARREN_SSO.oidc)
        if error := recheck.find_provider_error(settings.WARREN_SSO.oidc):
            record_failure(error)
