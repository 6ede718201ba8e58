"""The tables of topology: definitions backups and uploads, and dismissed advice. Times are Unix milliseconds."""

from __future__ import annotations

import datetime as dt
from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class DefinitionsCopy(models.Model):
    """All definitions of a broker as they were from `made_ms` to `checked_ms`, when it was asked last.

    They have password hashes and URIs: `sealed` is encrypted. `changes` counts what differs from the copy before.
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
    def made(self) -> dt.datetime:
        """The moment from which on it holds."""
        return dt.datetime.fromtimestamp(self.made_ms / 1000, dt.UTC)


class DefinitionsUpload(models.Model):
    """Definitions that wait for an import, encrypted. Only `owner` can open them, and only until `expires_ms`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="definitions_uploads")
    token = models.CharField(max_length=32, unique=True)
    owner = models.CharField(max_length=40)
    expires_ms = models.BigIntegerField()
    sealed = models.BinaryField()


class DismissedAdvice(models.Model):
    """A piece of advice that isn't shown until a moment, with the reason. `key` stands for what it says of what."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="dismissed_advice")
    vhost = models.TextField()
    key = models.CharField(max_length=64)
    title = models.TextField()
    reason = models.TextField()
    by_whom = models.CharField(max_length=150)
    until_ms = models.BigIntegerField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "key"], name="dismissed_advice_once"),
        ]
