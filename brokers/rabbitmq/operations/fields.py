"""The fields of operations, under RabbitMQ's own names where `key` doesn't say another one."""

from __future__ import annotations

from brokers.rabbitmq.operations.operation import Field, FieldKind

VHOST = Field(name="vhost", label="Vhost")
NAME = Field(name="name", label="Name")
NODE = Field(name="node", label="Node")
ARGUMENTS = Field(name="arguments", label="Arguments", kind=FieldKind.OBJECT, default={})
DURABLE = Field(
    name="durable", label="Durable", says="It is there again after a restart.", kind=FieldKind.FLAG, default=True
)
QUEUE = (
    VHOST,
    NAME,
    DURABLE,
    Field(
        name="auto_delete",
        label="Auto-delete",
        says="RabbitMQ deletes the queue with its last consumer.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    Field(
        name="arguments",
        label="Arguments",
        says="`x-queue-type` and the other optional arguments.",
        kind=FieldKind.OBJECT,
        default={},
    ),
)
EXCHANGE = (
    VHOST,
    NAME,
    Field(
        name="type",
        label="Type",
        says="direct, fanout, topic, headers, or a type that a plugin adds.",
        default="direct",
    ),
    DURABLE,
    Field(
        name="auto_delete",
        label="Auto-delete",
        says="RabbitMQ deletes the exchange with its last binding.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    Field(
        name="internal",
        label="Internal",
        says="Clients can't publish to it, only other exchanges.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    ARGUMENTS,
)
BINDING = (
    VHOST,
    Field(name="source", label="From exchange"),
    Field(name="destination", label="To"),
    Field(name="destination_type", label="Which is", choices=("queue", "exchange"), default="queue"),
    Field(name="routing_key", label="Routing key", default=""),
    ARGUMENTS,
)
POLICY = (
    VHOST,
    NAME,
    Field(
        name="pattern",
        label="Pattern",
        says="A regular expression. Without ^ and $ it matches anywhere in a name.",
        kind=FieldKind.TEXT,
    ),
    Field(
        name="apply_to",
        label="Applies to",
        key="apply-to",
        choices=("all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges"),
        default="all",
    ),
    Field(
        name="priority",
        label="Priority",
        says="Of all policies that match, the one with the highest priority applies.",
        kind=FieldKind.NUMBER,
        default=0,
    ),
    Field(name="definition", label="Definition", says="What it sets.", kind=FieldKind.OBJECT),
)
# `amqp://` alone would be the vhost `/`, wherever a shovel is declared [measured on 4.0 and 4.3].
HERE = "amqp:///{vhost}"
_URI = "`{vhost}` stands for the shovel's vhost. Separate several URIs with spaces."
SHOVEL = (
    VHOST,
    NAME,
    Field(name="source_uri", label="Source URI", key="value.src-uri", kind=FieldKind.URIS, default=HERE, says=_URI),
    Field(
        name="source_queue",
        label="Source queue",
        key="value.src-queue",
        replaces=("src-exchange", "src-exchange-key"),
    ),
    Field(name="target_uri", label="Target URI", key="value.dest-uri", kind=FieldKind.URIS, default=HERE, says=_URI),
    Field(
        name="target_queue",
        label="Target queue",
        key="value.dest-queue",
        replaces=("dest-exchange", "dest-exchange-key"),
    ),
    Field(
        name="delete_after",
        label="Delete after",
        says="`queue-length`: after moving the messages that are queued when it starts. A number counts messages.",
        key="value.src-delete-after",
        choices=("never", "queue-length"),
        default="never",
    ),
)
UPSTREAM = (
    VHOST,
    NAME,
    Field(name="uri", label="URI", key="value.uri", kind=FieldKind.URIS, says="Separate several URIs with spaces."),
    Field(
        name="exchange",
        label="Upstream exchange",
        says="Without it, anyone who can set policies in this vhost can federate any exchange that the URI reaches.",
        key="value.exchange",
        default=None,
    ),
    Field(
        name="queue",
        label="Upstream queue",
        says="Without it, a federated queue consumes from the upstream queue with the same name.",
        key="value.queue",
        default=None,
    ),
    Field(
        name="expires",
        label="Expires",
        says="After so many milliseconds without a link the upstream drops what it keeps for this broker.",
        key="value.expires",
        kind=FieldKind.NUMBER,
        default=None,
    ),
    Field(
        name="max_hops",
        label="Max hops",
        says="How many brokers a message may cross.",
        key="value.max-hops",
        kind=FieldKind.NUMBER,
        default=None,
    ),
)
PARAMETER = (
    VHOST,
    Field(name="component", label="Component", says="Such as `operator_policy`, `shovel` or `vhost-limits`."),
    NAME,
    Field(name="value", label="Value", says="JSON in the component's format.", kind=FieldKind.JSON),
)
GLOBAL_PARAMETER = (NAME, Field(name="value", label="Value", says="Any JSON.", kind=FieldKind.JSON))
ONE_VHOST = (
    VHOST,
    Field(name="description", label="Description", kind=FieldKind.TEXT, default=""),
    Field(name="tags", label="Tags", says="Separated by commas.", kind=FieldKind.TEXT, default=""),
    Field(
        name="default_queue_type",
        label="Default queue type",
        says="For queues that are declared without a type.",
        choices=("classic", "quorum", "stream"),
        default="classic",
        older_key="defaultqueuetype",
    ),
    Field(
        name="tracing",
        label="Tracing",
        says="Copies of all messages go to the exchange `amq.rabbitmq.trace`. That costs the broker much.",
        kind=FieldKind.FLAG,
        default=None,
    ),
)
USER = (
    NAME,
    Field(
        name="password_hash",
        label="Password’s hash",
        says="Empty: the user can’t sign in with a password.",
        kind=FieldKind.TEXT,
        default="",
        secret=True,
    ),
    Field(name="hashing_algorithm", label="Hashing algorithm", default="rabbit_password_hashing_sha256"),
    Field(name="tags", label="Tags", says="Separated by commas.", kind=FieldKind.TEXT, default=""),
)
_EXPRESSION = "A regular expression. Empty: nothing."
CONFIGURE, WRITE, READ = (
    Field(name=name, label=name.capitalize(), says=_EXPRESSION, kind=FieldKind.TEXT, default="")
    for name in ("configure", "write", "read")
)
PERMISSION = (VHOST, Field(name="user", label="User"), CONFIGURE, WRITE, READ)
TOPIC_PERMISSION = (*PERMISSION[:2], Field(name="exchange", label="Exchange", identifies=True), WRITE, READ)
SUPER_STREAM = (
    VHOST,
    NAME,
    Field(name="partitions", label="Partitions", kind=FieldKind.NUMBER, default=3),
    Field(
        name="arguments",
        label="Arguments",
        says="Of each partition, without `x-`: `max-age`, `max-length-bytes`.",
        kind=FieldKind.OBJECT,
        default={},
    ),
)
REPLICA = (VHOST, Field(name="name", label="Queue"), NODE)
GROWTH = (
    NODE,
    Field(name="vhost_pattern", label="Vhosts", says="A regular expression.", kind=FieldKind.TEXT, default=".*"),
    Field(name="queue_pattern", label="Queues", says="A regular expression.", kind=FieldKind.TEXT, default=".*"),
    Field(
        name="strategy",
        label="Strategy",
        says="`even`: only queues that have an even number of replicas.",
        choices=("all", "even"),
        default="all",
    ),
)
