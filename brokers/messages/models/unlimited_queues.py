"""The state of the policies that remove a queue's delivery limit. Times are Unix milliseconds."""

from django.db import models

from brokers.registry.models import Broker


class LimitProblem(models.TextChoices):
    COPY = "copy", "Warren’s policy copy can be replaced"
    OUTDATED = "outdated", "Warren’s policy is outdated"
    NOT_APPLIED = "not_applied", "Warren’s policy could not be updated"
    OVERRIDDEN = "overridden", "Delivery limit is back"
    CONSUMERS = "consumers", "Warren is keeping the delivery limit disabled"


class UnlimitedQueue(models.Model):
    """A queue with a `no-delivery-limit-` policy: an operator policy, or a copy of its own policy."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # The copied policy and its settings when the copy was last known to be current. Only such a copy is updated.
    source = models.TextField(default="")
    settings = models.JSONField(null=True)
    current_ms = models.BigIntegerField(default=0)
    # The settings of an update that RabbitMQ didn't apply. It is not repeated.
    rejected = models.JSONField(null=True)
    # Whether it protects the messages of an interrupted read.
    is_kept = models.BooleanField(default=False)
    # From when on it may be removed if it is unused. None if another installation may be using it.
    removable_ms = models.BigIntegerField(null=True)
    # The database that saved or found it. A copy of that database leaves the policy to the original.
    database_id = models.TextField(default="", db_default="")
    unused_since_ms = models.BigIntegerField(null=True)
    # A `LimitProblem`, or empty.
    problem = models.CharField(max_length=20, default="")
    detail = models.TextField(default="")

    class Meta:
        db_table = "letters_policycopy"
        constraints = (models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="one_copy_per_queue"),)

    def save_changes(self, **values: object) -> None:
        if changes := {name: value for name, value in values.items() if getattr(self, name) != value}:
            UnlimitedQueue.objects.filter(pk=self.pk).update(**changes)
            vars(self).update(changes)
