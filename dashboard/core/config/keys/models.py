"""Fingerprints of the keys in use. These tables describe one database and its processes, so backups omit them."""

from django.db import models


class RequiredKey(models.Model):
    """A key that stored data may be encrypted with."""

    fingerprint = models.CharField(max_length=16, primary_key=True)


class ProcessKeys(models.Model):
    """The key list of a running process. A killed process leaves its row behind."""

    process = models.CharField(max_length=300, primary_key=True)
    fingerprints = models.JSONField()
    seen_ms = models.BigIntegerField()
