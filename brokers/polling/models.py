"""Models for each broker's polling state and status events."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class PollState(models.Model):
    """The polling schedule and latest poll results of a broker. Created together with the broker.

    To poll the broker, a worker first claims this row with a conditional UPDATE of `claimed_until_ms` and
    `next_due_ms`. If the worker dies, its claim expires at `claimed_until_ms`.

    Times are Unix timestamps in milliseconds, from Warren's clock.
    """

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="poll_state")
    next_due_ms = models.BigIntegerField(default=0)
    claimed_until_ms = models.BigIntegerField(default=0)
    claim = models.CharField(max_length=32, blank=True, default="")
    # The poll interval if it was lengthened for the broker's size. 0 means the configured interval.
    cadence_ms = models.PositiveIntegerField(default=0)

    last_tick_ms = models.BigIntegerField(null=True)  # the last poll, successful or not
    last_ok_ms = models.BigIntegerField(null=True)  # the last poll that stored a snapshot
    failures = models.PositiveIntegerField(default=0)  # consecutive failed polls
    failing_since_ms = models.BigIntegerField(null=True)
    error_kind = models.CharField(max_length=30, blank=True, default="")
    error_detail = models.TextField(blank=True, default="", db_column="error_sentence")
    error_remedy = models.TextField(blank=True, default="")

    # The encoded result of brokers.polling.fetching.capabilities, detected at `capabilities_ms`.
    capabilities = models.BinaryField(default=b"")
    capabilities_ms = models.BigIntegerField(default=0)
    # The broker's `revision` at detection time. Editing the broker triggers a new detection.
    capabilities_revision = models.PositiveIntegerField(default=0)
    # Definitions have their own claim and due time, so that a long list never delays a metric poll.
    definitions_ms = models.BigIntegerField(default=0)  # when the last refresh finished
    definitions_due_ms = models.BigIntegerField(default=0)
    definitions_claim = models.CharField(max_length=32, blank=True, default="")
    definitions_claimed_until_ms = models.BigIntegerField(default=0)
    definitions_measures = models.BinaryField(default=b"")  # same format as `measures`
    # JSON of brokers.polling.responses.channels.Publishers, refreshed with the definitions.
    publishers = models.BinaryField(default=b"")
    # JSON of brokers.polling.responses.streams.StreamReaderSummary, refreshed with the definitions.
    stream_readers = models.BinaryField(default=b"")
    definitions_error = models.TextField(blank=True, default="")
    # The last snapshot in which every node responded. It is the baseline for accumulated counters.
    base_snapshot = models.BigIntegerField(null=True)
    # Raw node and vhost counters at the baseline: JSON of brokers.polling.snapshot.counters.RawCounters.
    base_parts = models.BinaryField(default=b"")
    # The broker's status in the last poll, used to detect changes: JSON of
    # brokers.polling.snapshot.events.PolledBroker.
    facts = models.BinaryField(default=b"")
    # The costs of the last poll: JSON of brokers.polling.responses.costs.PollCosts.
    measures = models.BinaryField(default=b"")
    # When each tier was last fetched: JSON of brokers.polling.pacing.last_readings.LastFetches.
    pace = models.BinaryField(default=b"")
    # The reason why each unavailable metric is unknown: JSON {metric: reason}.
    unknown = models.JSONField(default=dict)
    # The depths of the running poll and their timestamp. See brokers.metrics.series.early_depths.
    early_depths = models.BinaryField(null=True)
    early_depths_ms = models.BigIntegerField(null=True)


class BrokerEvent(models.Model):
    """A broker-level change detected by polling, such as an outage, alarm, node change or partition."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="events")
    at_ms = models.BigIntegerField()
    kind = models.CharField(max_length=30)  # unreachable, back, memory_alarm, memory_alarm_over, node_down, …
    severity = models.CharField(max_length=10)  # critical, warning, notice, ok
    node = models.CharField(max_length=255, blank=True, default="")
    title = models.TextField(db_column="sentence")
    detail = models.TextField(blank=True, default="")
    # Set only for Warren's downtime, which began at `at_ms`.
    end_ms = models.BigIntegerField(null=True)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "-at_ms"], name="event_broker_at"),
            models.Index(
                fields=["broker", "-at_ms", "-id"], condition=models.Q(end_ms__isnull=False), name="event_downtime"
            ),
            models.Index(fields=["at_ms"], name="event_at"),
            models.Index(fields=["broker", "kind", "at_ms"], name="event_by_kind"),
        ]
