"""Models for definitions backups, uploads and stored topologies. Times are Unix milliseconds."""

import datetime as dt
from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class DefinitionsCopy(models.Model):
    """A backup of a broker's definitions.

    - `made_ms`: when the backup was taken.
    - `checked_ms`: when the broker's definitions were last found to be identical to this backup.
    - `changes`: the number of differences from the previous backup.
    - `sealed`: the definitions, encrypted because they contain password hashes and URIs.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="definitions_copies")
    made_ms = models.BigIntegerField()
    checked_ms = models.BigIntegerField()
    changes = models.PositiveIntegerField(null=True)
    digest = models.CharField(max_length=64)
    sealed = models.BinaryField()

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "made_ms"], name="definitions_copy_at")]

    @property
    def created_at(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.made_ms / 1000, dt.UTC)


class DefinitionsUpload(models.Model):
    """Uploaded definitions, stored encrypted until they are imported or expire. Only their owner can read them."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="definitions_uploads")
    token = models.CharField(max_length=32, unique=True)
    owner = models.CharField(max_length=40)
    expires_ms = models.BigIntegerField()
    sealed = models.BinaryField()


class StoredTopology(models.Model):
    """A vhost's last known queues, exchanges, bindings and policies. See `brokers.topology.stored`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    changed_ms = models.BigIntegerField()
    packed = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost"], name="stored_topology"),
        ]
