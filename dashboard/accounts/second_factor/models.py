"""Tracks attempts to sign in with a code. The second factors themselves are stored in allauth's `Authenticator`."""

from django.db import models

from dashboard.accounts.models import User


class CodeAttempts(models.Model):
    """Tracks a user's failed attempts to enter a second-factor code, and the codes they used recently.

    allauth would keep this data in the cache, but Warren's processes don't share a cache.
    """

    user = models.OneToOneField(User, on_delete=models.CASCADE, primary_key=True, related_name="+")
    failures = models.PositiveIntegerField(default=0)
    failed_at = models.DateTimeField(null=True)
    used_codes = models.JSONField(default=list)
