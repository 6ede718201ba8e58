"""What a database remembers between restores. Backups omit this table."""

from django.db import models


class RolledBackAccess(models.Model):
    """A user, token or grant that a restore removed only because it was newer than the backup.

    Without this record, restoring a newer backup would mistake the removal for a revocation.
    """

    at = models.DateTimeField()
    # An `AccessItem` in MessagePack, without encrypted values.
    item = models.BinaryField()
