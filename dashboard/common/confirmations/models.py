"""The model for pending confirmations of destructive actions."""

from django.conf import settings
from django.db import models


class Confirmation(models.Model):
    """A pending confirmation of a destructive action. Confirming deletes the row, so its token works only once."""

    token_digest = models.CharField(max_length=64, unique=True)
    # Null on the command line.
    user = models.ForeignKey(settings.AUTH_USER_MODEL, on_delete=models.CASCADE, null=True, related_name="+")
    request_digest = models.CharField(max_length=64)
    allowance = models.JSONField()
    expires_at = models.DateTimeField(db_index=True)
