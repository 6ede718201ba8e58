"""Models for flow probe schedules and results."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class ProbePlan(models.Model):
    """A schedule that probes a broker every minute. Times are Unix milliseconds on Warren's clock."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="probe_plan")
    vhost = models.CharField(max_length=1020)
    queue_type = models.CharField(max_length=10)
    protocol = models.CharField(max_length=5, default="0-9-1", db_default="0-9-1")
    tls = models.BooleanField(default=False, db_default=False)
    due_ms = models.BigIntegerField(default=0)


class ProbeRound(models.Model):
    """The result of sending one test message through a broker.

    `steps` holds `[name, began_ms, took_ms]` for each completed step, such as connecting or publishing. `began_ms` is
    relative to the start of the probe. `failed` is the name of the step that failed, or empty on success.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="probe_rounds")
    at_ms = models.BigIntegerField()
    vhost = models.CharField(max_length=1020)
    queue_type = models.CharField(max_length=10)
    protocol = models.CharField(max_length=5, default="0-9-1", db_default="0-9-1")
    tls = models.BooleanField(default=False, db_default=False)
    # The listener's host and port, or the name of a node that is down.
    address = models.CharField(max_length=300)
    steps = models.JSONField(default=list)
    took_ms = models.FloatField()
    failed = models.CharField(max_length=12, blank=True, default="")
    detail = models.TextField(blank=True, default="", db_column="sentence")
    remedy = models.TextField(blank=True, default="")
    # The step failed because of Warren's settings or permissions. That is not an outage.
    not_set_up = models.BooleanField(default=False, db_default=False)
    # A user ran the probe once, with settings of their choice. It affects no metric, problem or alert.
    manual = models.BooleanField(default=False, db_default=False)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "at_ms"], name="probe_round_at")]
