"""Models for time-series storage: per-poll snapshots, compacted history and maintenance state."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class Snapshot(models.Model):
    """All metrics of one broker from one poll, encoded by brokers.metrics.series.codec.

    `at_ms` is when the broker responded, and `stored_ms` is when the row was written. Both are Unix milliseconds on
    Warren's clock. Primary keys increase in commit order, so web processes detect a new snapshot by checking the
    highest ID.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="snapshots")
    at_ms = models.BigIntegerField()
    stored_ms = models.BigIntegerField()
    # The poll interval at the time, which brokers.metrics.series.gaps needs.
    cadence_ms = models.PositiveIntegerField()
    # False if a node didn't respond. Missing values are then unknown.
    complete = models.BooleanField(default=True)
    payload = models.BinaryField()

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "at_ms"], name="snapshot_broker_at"),
            models.Index(fields=["at_ms"], name="snapshot_at"),
        ]


class Span(models.Model):
    """One time window of a broker's compacted history, at one resolution.

    This row stores the sample times, and the related `Block` rows store the metric values. All of them are written
    together in one transaction.

    `end_ms` is exclusive. Windows vary in length, because some are merged.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="spans")
    level = models.PositiveSmallIntegerField()
    start_ms = models.BigIntegerField()
    end_ms = models.BigIntegerField()
    # The sample times, encoded by `encode_sample_times`.
    ticks = models.BinaryField()
    # The number of samples, the number of known values in all blocks, and the size including row and index overhead.
    samples = models.PositiveIntegerField()
    known = models.BigIntegerField()
    stored_bytes = models.BigIntegerField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "level", "start_ms"], name="span_window"),
        ]


class Block(models.Model):
    """The compressed metric values of one group of objects for one period. Group 0 holds IDs 0 to 63, and so on."""

    # No separate index is needed, because the unique constraint below starts with `span`.
    span = models.ForeignKey(Span, on_delete=models.CASCADE, related_name="blocks", db_index=False)
    kind = models.CharField(max_length=10)
    group = models.PositiveIntegerField()
    payload = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["span", "kind", "group"], name="block_place"),
        ]


class Upkeep(models.Model):
    """A broker's history retention settings and its maintenance lock."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="upkeep")
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    # The retention of each level. Null means the default (see brokers.metrics.series.retention).
    raw_h = models.PositiveIntegerField(null=True)
    minute_d = models.PositiveIntegerField(null=True)
    ten_minutes_d = models.PositiveIntegerField(null=True)
    hour_d = models.PositiveIntegerField(null=True)


class QueuePaces(models.Model):
    """How a broker's queues are worked, encoded by brokers.metrics.consumer_states.pace_store."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="queue_paces")
    learned = models.BinaryField(default=b"")
    # The work patterns from teams and queue profiles, resolved to queue IDs.
    overrides = models.BinaryField(default=b"")
