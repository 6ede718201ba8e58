"""The input fields of the management API operations, such as the fields for declaring a queue.

A field's name is also its key in RabbitMQ's JSON, unless the field sets `key`.
"""

from brokers.rabbitmq.operations.operation import Field, FieldKind

VHOST = Field(name="vhost", label="Vhost")
NAME = Field(name="name", label="Name")
NODE = Field(name="node", label="Node")
ARGUMENTS = Field(name="arguments", label="Arguments", kind=FieldKind.OBJECT, default={})
DURABLE = Field(name="durable", label="Durable", says="Survives a broker restart.", kind=FieldKind.FLAG, default=True)
QUEUE = (
    VHOST,
    NAME,
    DURABLE,
    Field(
        name="auto_delete",
        label="Auto-delete",
        says="The queue is deleted when its last consumer unsubscribes.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    Field(
        name="arguments",
        label="Arguments",
        says="Optional arguments, such as `x-queue-type`.",
        settings_prefix="x-",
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
        says="The exchange is deleted when its last binding is removed.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    Field(
        name="internal",
        label="Internal",
        says="An internal exchange receives messages only from other exchanges, not from clients.",
        kind=FieldKind.FLAG,
        default=False,
    ),
    ARGUMENTS,
)
BINDING = (
    VHOST,
    Field(name="source", label="From exchange"),
    Field(name="destination", label="Destination"),
    Field(name="destination_type", label="Destination type", choices=("queue", "exchange"), default="queue"),
    Field(name="routing_key", label="Routing key", default=""),
    ARGUMENTS,
)
POLICY = (
    VHOST,
    NAME,
    Field(
        name="pattern",
        label="Pattern",
        says="A regular expression. The pattern matches any part of a name unless you anchor it with ^ and $.",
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
        says="Only the highest-priority matching policy applies.",
        kind=FieldKind.NUMBER,
        default=0,
    ),
    Field(
        name="definition",
        label="Definition",
        says="Enter the policy definition, such as max-length or message-ttl.",
        settings_prefix="",
        kind=FieldKind.OBJECT,
    ),
)
# A bare `amqp://` always means the vhost `/`, wherever the shovel is declared (measured on 4.0 and 4.3).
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
    Field(
        name="target_uri", label="Destination URI", key="value.dest-uri", kind=FieldKind.URIS, default=HERE, says=_URI
    ),
    Field(
        name="target_queue",
        label="Destination queue",
        key="value.dest-queue",
        replaces=("dest-exchange", "dest-exchange-key"),
    ),
    Field(
        name="delete_after",
        label="Delete after",
        says="`queue-length` deletes the shovel after it has moved the messages that were queued when it started.",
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
        says=(
            "Leave blank to use the local exchange’s name. If this field is blank, anyone who can set "
            "policies in this vhost can read from any upstream exchange."
        ),
        key="value.exchange",
        default=None,
    ),
    Field(
        name="queue",
        label="Upstream queue",
        says="If blank, a federated queue consumes from the upstream queue with the same name.",
        key="value.queue",
        default=None,
    ),
    Field(
        name="expires",
        label="Expires",
        says="If the link goes down, the upstream broker keeps buffered messages for this many milliseconds.",
        key="value.expires",
        unit="ms",
        kind=FieldKind.NUMBER,
        default=None,
    ),
    Field(
        name="max_hops",
        label="Max hops",
        says="The maximum number of federation links that a message can cross.",
        key="value.max-hops",
        kind=FieldKind.NUMBER,
        default=None,
    ),
)
PARAMETER = (
    VHOST,
    Field(
        name="component",
        label="Component",
        says="Enter a component, such as `operator_policy`, `shovel` or `vhost-limits`.",
    ),
    NAME,
    Field(
        name="value",
        label="Value",
        says="Enter the parameter’s value as JSON.",
        kind=FieldKind.JSON,
    ),
)
GLOBAL_PARAMETER = (NAME, Field(name="value", label="Value", says="Any JSON.", kind=FieldKind.JSON))
ONE_VHOST = (
    VHOST,
    Field(name="description", label="Description", kind=FieldKind.TEXT, default=""),
    Field(name="tags", label="Tags", says="Separate tags with commas.", kind=FieldKind.TEXT, default=""),
    Field(
        name="default_queue_type",
        label="Default queue type",
        says="Queues that are declared without a type get this type.",
        choices=("classic", "quorum", "stream"),
        default="classic",
        older_key="defaultqueuetype",
    ),
    Field(
        name="tracing",
        label="Tracing",
        says="Tracing copies every message to the `amq.rabbitmq.trace` exchange and slows the broker down. "
        "It can crash AMQP 1.0 sessions. In a cluster, a change reaches only the node that answers.",
        kind=FieldKind.FLAG,
        default=None,
    ),
)
USER = (
    NAME,
    Field(
        name="password_hash",
        label="Password hash",
        says="If blank, the user can’t sign in with a password.",
        kind=FieldKind.TEXT,
        default="",
        secret=True,
    ),
    Field(name="hashing_algorithm", label="Hashing algorithm", default="rabbit_password_hashing_sha256"),
    Field(name="tags", label="Tags", says="Separate tags with commas.", kind=FieldKind.TEXT, default=""),
)
_EXPRESSION = "A regular expression. Leave blank to deny this permission."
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
        says="Applied to each partition. Omit the `x-` prefix, as in `max-age`.",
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
        says="`even` selects only queues that have an even number of replicas.",
        choices=("all", "even"),
        default="all",
    ),
)
