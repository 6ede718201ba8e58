"""Models for the brokers that Warren monitors and the objects found on them."""

from typing import ClassVar
from urllib.parse import urlsplit

from django.db import models

from brokers.core.clock import HOUR_MS
from brokers.rabbitmq.hosting import detect_hosting_provider


class Broker(models.Model):
    """A RabbitMQ node or cluster, reached through one management URL.

    Secrets are stored only in the encrypted `sealed` field (see brokers.registry.credentials).
    """

    name = models.CharField(max_length=80, unique=True)
    management_url = models.CharField(max_length=500)
    # The nodes' Prometheus URLs, one per line. If empty, they are detected from the broker's listeners.
    prometheus_urls = models.TextField(blank=True, default="")
    username = models.CharField(max_length=255, blank=True, default="")
    sealed = models.BinaryField(default=b"")
    verify_tls = models.BooleanField(default=True)
    ca_pem = models.TextField(blank=True, default="")
    client_cert_pem = models.TextField(blank=True, default="")
    # The requested polling interval in seconds.
    cadence_s = models.PositiveSmallIntegerField(default=5)
    # The polling budget, as a nominal percentage of a CPU and as network traffic in kB/s.
    budget_percent = models.FloatField(default=2.0)
    budget_kb_s = models.PositiveIntegerField(default=1000)
    # The username and CA certificate for the Prometheus endpoints. The password is in `sealed`. If they are empty, no
    # credentials are sent and the management API's CA certificate is used.
    prometheus_username = models.CharField(max_length=255, blank=True, default="")
    prometheus_ca_pem = models.TextField(blank=True, default="")
    # The management user, which moves messages and makes changes. Its password is in `sealed`. If empty, the monitoring
    # user is used.
    acting_username = models.CharField(max_length=255, blank=True, default="", db_default="")
    # The nodes' AMQP URLs, one per line. If empty, they are detected from the broker's listeners.
    amqp_urls = models.TextField(blank=True, default="", db_default="")
    amqp_external = models.BooleanField(default=False, db_default=False)
    # OAuth 2 client credentials. The client secret is in `sealed`.
    oauth_url = models.CharField(max_length=500, blank=True, default="", db_default="")
    oauth_client_id = models.CharField(max_length=255, blank=True, default="", db_default="")
    oauth_scope = models.TextField(blank=True, default="", db_default="")
    oauth_parameters = models.TextField(blank=True, default="", db_default="")
    oauth_ca_pem = models.TextField(blank=True, default="", db_default="")
    # The polling interval in milliseconds for each `kind.metric` that is not in every snapshot. The collector writes
    # it. It is stored here so that time series readers know how long a value is valid without depending on the
    # collector.
    read_every_ms = models.JSONField(default=dict)
    # Set by the collector while the management URL is unreachable (see brokers.registry.unreachable_address).
    away = models.JSONField(default=dict, db_default=models.Value({}, models.JSONField()))
    # A load test on a production broker requires typing the broker's name to confirm.
    production = models.BooleanField(default=False, db_default=False)
    taps_disabled = models.BooleanField(default=False, db_default=False)
    # RabbitMQ's counters start again when a node restarts, but its messages stay.
    has_had_amqp10 = models.BooleanField(default=False, db_default=False)
    paused = models.BooleanField(default=False)
    created_at = models.DateTimeField(auto_now_add=True)
    # Incremented on every edit, so that other processes can tell that their pooled connections are stale.
    revision = models.PositiveIntegerField(default=1)

    class Meta:
        ordering: ClassVar[list[str]] = ["name"]

    @property
    def hosting_provider(self) -> str:
        """The name of the broker's hosting provider, or an empty string. A hosted broker's users have no shell."""
        return detect_hosting_provider(urlsplit(self.management_url).hostname or "")


SHORT_LIVED = models.Q(gone_ms__lt=models.F("first_seen_ms") + HOUR_MS)


class BrokerObject(models.Model):
    """A queue, exchange, vhost or node that Warren has seen on a broker.

    - `slot`: a sequential ID. IDs are never reassigned, so an object that is deleted and recreated keeps its ID.
    - `detail`: the object's settings as JSON (see brokers.registry.details).
    - `revision`: a number that increases whenever the row changes, so that caches can reload just the changed rows.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="objects_seen")
    kind = models.CharField(max_length=10)
    slot = models.PositiveIntegerField()
    vhost = models.CharField(max_length=1020, blank=True, default="")
    name = models.CharField(max_length=1020)
    detail = models.BinaryField(default=b"{}")
    revision = models.PositiveBigIntegerField()
    first_seen_ms = models.BigIntegerField()
    gone_ms = models.BigIntegerField(null=True)
    # The last `gone_ms` of an object that was recreated.
    was_gone_ms = models.BigIntegerField(null=True)
    # When Warren itself last read this queue's messages. Setting it doesn't change `revision`.
    last_read_ms = models.BigIntegerField(null=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "kind", "slot"], name="object_slot"),
            models.UniqueConstraint(fields=["broker", "kind", "vhost", "name"], name="object_name"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "revision"], name="object_revision"),
            # SQLite chooses the index that matches the most columns, so this one includes its condition's column.
            models.Index(
                fields=["gone_ms", "broker", "kind", "vhost", "name"],
                name="object_existing",
                condition=models.Q(gone_ms=None),
            ),
            models.Index(
                fields=["broker", "kind", "gone_ms", "first_seen_ms"],
                name="object_deleted",
                condition=models.Q(gone_ms__isnull=False),
            ),
            models.Index(fields=["broker", "gone_ms"], name="object_short_lived", condition=SHORT_LIVED),
            models.Index(
                fields=["broker", "kind", "last_read_ms"],
                name="object_read",
                condition=models.Q(last_read_ms__isnull=False),
            ),
        ]


class ObjectRevision(models.Model):
    """The counters used to number one broker's BrokerObject rows.

    `value` is the latest revision number, and `next_slots` holds the next unused ID for each kind of object.
    """

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="object_revision")
    value = models.PositiveBigIntegerField(default=0)
    next_slots = models.JSONField(default=dict)


class DeadLetterOverride(models.Model):
    """Marks a queue as a dead-letter queue or an ordinary queue, even after it is deleted and declared again."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="dead_letter_overrides")
    vhost = models.CharField(max_length=255)
    name = models.CharField(max_length=255)
    is_dead_letter_queue = models.BooleanField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "name"], name="dead_letter_override_queue"),
        ]
