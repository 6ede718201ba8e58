"""What Warren knows about the protocols of a queue's messages. See `brokers.messages.reading.protocols`."""

from django.db import models

from brokers.registry.models import Broker


class ProtocolQuestion(models.TextChoices):
    """What a user must answer before some messages can leave their queue. Each label is such a message's note."""

    PROTOCOL = (
        "protocol",
        (
            "Warren can’t tell whether the consumer uses AMQP 0-9-1 or 1.0, and can’t safely compare both forms or "
            "isn’t permitted to. Choose the queue’s protocol under Message protocol."
        ),
    )
    OTHER_PROTOCOL = (
        "other_protocol",
        (
            "The consumer uses the other AMQP version, and reading this queue twice isn’t safe. "
            "Choose that version under Message protocol."
        ),
    )
    MQTT = (
        "mqtt",
        (
            "An MQTT 5 message would lose its payload format indicator, the order of its user properties, and all but "
            "the first value of a repeated one. Accept that under Message protocol."
        ),
    )
    OLD_TARGET = (
        "old_target",
        (
            "The target runs RabbitMQ 3, where this AMQP 1.0 message would lose its types, and fields such as subject "
            "would become headers. Accept that under Message protocol."
        ),
    )


class QueueProtocol(models.Model):
    """A queue that is read over AMQP 0-9-1 without questions has no row."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # A user's answers. `chosen` is a protocol, or empty.
    chosen = models.CharField(max_length=5, default="")
    accepts_differences = models.BooleanField(default=False)
    # A `ProtocolQuestion`, if the last read or replay had one.
    question = models.CharField(max_length=16, default="")
    # The protocol of the last read, or empty if it chose one for each message.
    last_used = models.CharField(max_length=5, default="0-9-1")
    # The protocols over which RabbitMQ has failed to deliver a message that may still be in the queue.
    failed_over = models.JSONField(default=list)
    # How many deliveries failed reads have cost since that was known.
    lost_deliveries = models.PositiveIntegerField(default=0)

    class Meta:
        constraints = (models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="one_protocol_per_queue"),)

    def save_changes(self, **values: object) -> None:
        if changes := {name: value for name, value in values.items() if getattr(self, name) != value}:
            QueueProtocol.objects.update_or_create(
                changes, broker_id=self.broker_id, vhost=self.vhost, queue=self.queue
            )
            vars(self).update(changes)


def load_queue_protocol(broker_id: int, vhost: str, queue: str) -> QueueProtocol:
    """Return the queue's row, or a new unsaved one."""
    place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
    return QueueProtocol.objects.filter(**place).first() or QueueProtocol(**place)


def describe_protocol_question(broker_id: int, vhost: str, queue: str) -> str:
    """Return why the last read had to leave messages in the queue, or an empty string."""
    question = load_queue_protocol(broker_id, vhost, queue).question
    return question and str(ProtocolQuestion(question).label)
