"""Models for body schemas, decoding rules, masking rules, failure mappings, the trace link and replay settings."""

from typing import ClassVar

from django.db import models

from brokers.jobs.models import Job
from brokers.registry.models import Broker

MAX_HEADER_PATH = 500


class BodyFormat(models.TextChoices):
    """A binary format that Warren can decode."""

    PROTOBUF = "protobuf", "Protobuf"
    AVRO = "avro", "Avro"
    MESSAGEPACK = "messagepack", "MessagePack"
    CBOR = "cbor", "CBOR"


class BodySchema(models.Model):
    """An uploaded schema. `content` is a Protobuf descriptor set, or a JSON list of Avro schemas."""

    name = models.CharField(max_length=100, unique=True)
    format = models.CharField(max_length=12, choices=BodyFormat.choices)
    content = models.BinaryField()
    # The SHA-256 of the content.
    digest = models.CharField(max_length=64)
    # The full names of the message types that the schema defines.
    types = models.JSONField(default=list)
    updated_at = models.DateTimeField(auto_now=True)

    class Meta:
        ordering: ClassVar[list[str]] = ["name"]


class DecodingRule(models.Model):
    """Sets the format, and optionally a schema and its type, for the messages that match a glob pattern."""

    class Match(models.TextChoices):
        """The message attributes that a decoding rule can match on, listed from highest to lowest priority."""

        MESSAGE_TYPE = "message_type", "Message type"
        CONTENT_TYPE = "content_type", "Content type"
        QUEUE = "queue", "Queue"

    match = models.CharField(max_length=12, choices=Match.choices)
    pattern = models.CharField(max_length=255)
    format = models.CharField(max_length=12, choices=BodyFormat.choices)
    schema = models.ForeignKey(BodySchema, on_delete=models.PROTECT, null=True, related_name="rules")
    type_name = models.CharField(max_length=500, blank=True, default="")

    class Meta:
        ordering: ClassVar[list[str]] = ["id"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["match", "pattern"], name="decoding_rule_pattern"),
        ]


class MaskingRule(models.Model):
    """A rule that identifies sensitive values to mask in messages."""

    class Kind(models.TextChoices):
        """The types of masking rule. The type determines how the rule's `pattern` is interpreted."""

        FIELD = "field", "Field name"
        PATH = "path", "Field path"
        DETECTOR = "detector", "Built-in pattern"
        REGEX = "regex", "Regular expression"

    kind = models.CharField(max_length=10, choices=Kind.choices)
    pattern = models.CharField(max_length=500)

    class Meta:
        ordering: ClassVar[list[str]] = ["id"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["kind", "pattern"], name="masking_rule_pattern"),
        ]


class FailureMapping(models.Model):
    """The headers or body fields in which an application records failures, for queues that match a glob pattern.

    The fields are those of `brokers.rabbitmq.libraries.mapping.FieldPaths`.
    """

    pattern = models.CharField(max_length=255, unique=True)
    error = models.CharField(max_length=255, blank=True, default="")
    trace = models.CharField(max_length=255, blank=True, default="")
    source_queue = models.CharField(max_length=255, blank=True, default="")
    group_by = models.CharField(max_length=255, blank=True, default="")

    class Meta:
        ordering: ClassVar[list[str]] = ["pattern"]


class TraceLink(models.Model):
    """The URL template that links messages to a tracing tool. The only row has the ID 1."""

    url_template = models.TextField(blank=True, default="")


class SavedHeaderEdit(models.Model):
    """A header that every replay from one queue resets or removes."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    path = models.CharField(max_length=MAX_HEADER_PATH)
    action = models.CharField(max_length=6, choices=[("reset", "Reset"), ("remove", "Remove")])

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue", "path"], name="saved_header_edit_path"),
        ]


class ReplayChoice(models.Model):
    """A user's answer about a queue, which later replay dialogs reuse. See `sending.routing.choices`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    subject = models.CharField(max_length=32)
    value = models.CharField(max_length=255, blank=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue", "subject"], name="replay_choice"),
        ]


class JobGrouping(models.Model):
    """What group keys depended on when an unfinished job was created. See `job_grouping`."""

    job = models.OneToOneField(Job, on_delete=models.CASCADE, primary_key=True, related_name="+")
    version = models.PositiveSmallIntegerField()
    topology = models.BinaryField()
    # The paths of the queue's failure mapping. The list is empty if it had none, and null if that is unknown.
    mapping = models.JSONField(null=True)
