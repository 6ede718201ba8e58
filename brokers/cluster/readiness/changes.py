"""The breaking changes in RabbitMQ that Warren can detect, each with its consequence and its fix.

The descriptions follow RabbitMQ's actual behavior, which sometimes differs from the release notes.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from brokers.cluster.readiness.releases import Release


class UpgradeEffect(StrEnum):
    """The ways in which an upgrade can affect an object, listed from most to least severe."""

    BLOCKS = "blocks"
    REJECTED = "rejected"
    CHANGES = "changes"
    VERIFY = "verify"
    IGNORED = "ignored"


@dataclass(frozen=True, slots=True)
class Change:
    """A breaking change in RabbitMQ.

    - `since`: the version that introduced the change. It is empty for problems that affect an upgrade to any version.
    - `setting`: a line that can be added to rabbitmq.conf to keep the old behavior for now.
    """

    key: str
    since: Release
    effect: UpgradeEffect
    title: str
    consequence: str
    fix: str
    setting: str = ""

    def applies_to_upgrade(self, current: Release, target: Release) -> bool:
        """Return whether this change affects an upgrade from `current` to `target`.

        Changes introduced after `target` never apply. Changes that `current` already includes still apply, unless they
        only alter RabbitMQ's behavior. For example, an unsupported setting remains a problem in later upgrades.
        """
        return self.since <= target and not (self.effect is UpgradeEffect.CHANGES and self.since <= current)


_PERMIT_TRANSIENT: Final = "deprecated_features.permit.transient_nonexcl_queues = true"
_PERMIT_LOCATOR: Final = "deprecated_features.permit.queue_master_locator = true"
_RECREATE: Final = "The broker compares this argument, so drain and delete the existing queue first."

NODE_UNHEALTHY: Final = Change(
    "node_unhealthy",
    (),
    UpgradeEffect.BLOCKS,
    "Nodes that aren't ready",
    "A rolling upgrade stops one node at a time, so all other nodes must be healthy.",
    "Start stopped nodes, end maintenance mode, and clear alarms and partitions.",
)
MIXED_VERSIONS: Final = Change(
    "mixed_versions",
    (),
    UpgradeEffect.BLOCKS,
    "Unfinished upgrade",
    "The nodes run different release series.",
    "Upgrade these nodes to the version of the other nodes first.",
)
FLAG_DISABLED: Final = Change(
    "feature_flag_disabled",
    (),
    UpgradeEffect.BLOCKS,
    "Disabled feature flags",
    "An upgraded node doesn't start if a feature flag that it requires is disabled.",
    "Enable all stable feature flags. You can't disable a feature flag again.",
)
EXPERIMENTAL_KHEPRI: Final = Change(
    "experimental_khepri",
    (4, 0),
    UpgradeEffect.BLOCKS,
    "Khepri on RabbitMQ 3.13",
    "RabbitMQ 4 can't read the experimental Khepri data of 3.13, so an in-place upgrade is impossible.",
    "Create a new cluster, and move to it with a blue-green deployment.",
)
KHEPRI_DISABLED: Final = Change(
    "khepri_disabled",
    (4, 3),
    UpgradeEffect.BLOCKS,
    "Metadata is still in Mnesia",
    "RabbitMQ 4.3 stores metadata only in Khepri.",
    "Enable the khepri_db feature flag while the load is low. The migration can't be undone.",
)
RAM_NODE: Final = Change(
    "ram_node",
    (4, 3),
    UpgradeEffect.BLOCKS,
    "RAM nodes",
    "RabbitMQ 4.3 has no RAM nodes.",
    "On each RAM node, run “rabbitmqctl stop_app”, “rabbitmqctl change_cluster_node_type disc” and "
    "“rabbitmqctl start_app”.",
)
DELAYED_EXCHANGE: Final = Change(
    "delayed_message_exchange",
    (4, 3),
    UpgradeEffect.BLOCKS,
    "Delayed message plugin",
    "The plugin is no longer maintained. It stores messages in Mnesia, which RabbitMQ 4.3 removes.",
    "Delay messages with a message TTL and a dead-letter exchange instead. Disabling the plugin deletes all delayed "
    "messages, so wait until they are delivered. Disable the plugin before you enable khepri_db.",
)
TRANSIENT_QUEUE: Final = Change(
    "transient_queue",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Transient queues that aren't exclusive",
    "The broker closes the connection of a client that declares such a queue.",
    "Declare the queue as durable or exclusive. To delete an unused durable queue automatically, set x-expires.",
    _PERMIT_TRANSIENT,
)
CELERY_QUEUE: Final = Change(
    "celery_transient_queue",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Celery's transient control and event queues",
    "Celery workers fail to start, because the broker rejects transient queues that aren't exclusive.",
    "Upgrade to Celery 5.7, which declares these queues as exclusive.",
    _PERMIT_TRANSIENT,
)
VERSION_1_QUEUE: Final = Change(
    "queue_version_argument",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Queues that require version 1 storage",
    "Declaring or importing the queue fails.",
    f"Declare the queue without x-queue-version. {_RECREATE}",
)
LOCATOR_QUEUE: Final = Change(
    "master_locator_argument",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Queues with a master locator",
    "Declaring the queue fails. A definitions import skips the queue without an error.",
    f"Declare the queue without x-queue-master-locator. {_RECREATE}",
    _PERMIT_LOCATOR,
)
TIMEOUT_QUEUE: Final = Change(
    "consumer_timeout_argument",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Classic queues and streams with a consumer timeout",
    "Declaring or importing the queue fails, because only quorum queues accept x-consumer-timeout.",
    "Declare the queue without x-consumer-timeout, or replace the queue with a quorum queue.",
)
MIRRORING_POLICY: Final = Change(
    "mirroring_policy",
    (4, 0),
    UpgradeEffect.REJECTED,
    "Policies with mirroring keys",
    "An in-place upgrade keeps the policy, but saving it fails. So does importing definitions that contain it.",
    "Migrate the mirrored queues, then remove the ha-* keys. Without these keys, the policy can also match quorum "
    "queues and streams.",
)
LOCATOR_POLICY: Final = Change(
    "master_locator_policy",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Policies with a master locator",
    "Saving the policy fails. So does importing definitions that contain it.",
    "Remove queue-master-locator. From RabbitMQ 4.0, use queue-leader-locator instead.",
    _PERMIT_LOCATOR,
)
WILDCARD_BINDING: Final = Change(
    "binding_wildcards",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Topic bindings with more than two # wildcards",
    "From RabbitMQ 4.3.5, creating or importing the binding fails.",
    "Use a binding key with at most two # wildcards.",
)
SMALL_FRAME: Final = Change(
    "small_frame_max",
    (4, 1),
    UpgradeEffect.REJECTED,
    "Clients with a frame size below 8,192 bytes",
    "The client can't connect.",
    "Remove the client's frame_max setting. For Node.js, upgrade amqplib to 0.10.7 or later.",
)
TIMEOUT_CONSUMER: Final = Change(
    "consumer_timeout_consumer",
    (4, 3),
    UpgradeEffect.REJECTED,
    "Clients that set a consumer timeout on a classic queue or stream",
    "The broker closes the channel when the client starts consuming.",
    "Remove the x-consumer-timeout consumer argument, or replace the queue with a quorum queue.",
)
MIRRORED_QUEUE: Final = Change(
    "mirrored_queue",
    (4, 0),
    UpgradeEffect.CHANGES,
    "Mirrored queues lose their replicas",
    "The queue keeps working on one node, and is unavailable while that node is down.",
    "If the queue needs replication, move its messages and clients to a quorum queue before you upgrade.",
)
DELIVERY_LIMIT: Final = Change(
    "default_delivery_limit",
    (4, 0),
    UpgradeEffect.CHANGES,
    "Quorum queues get a delivery limit of 20",
    "After 20 redeliveries, a message is dead-lettered. Without a dead-letter exchange, the message is deleted.",
    "Set dead-letter-exchange and delivery-limit in a policy.",
)
NACK_NOT_COUNTED: Final = Change(
    "nack_not_counted",
    (4, 3),
    UpgradeEffect.CHANGES,
    "basic.nack stops counting toward the delivery limit",
    "If a consumer keeps requeuing a message with basic.nack, the message is redelivered forever instead of being "
    "dead-lettered or dropped. Warren can't see which method a consumer uses.",
    "Requeue failed messages with basic.reject, which still counts. In AMQP 1.0, use the modified outcome with "
    "delivery-failed.",
)
TIMEOUT_CANCELS: Final = Change(
    "consumer_timeout_cancels",
    (4, 3),
    UpgradeEffect.CHANGES,
    "A consumer timeout cancels the consumer",
    "The channel stays open, so a client that resubscribes only after a channel error stops consuming.",
    "Handle basic.cancel in the consumer by subscribing again or exiting.",
)
TIMEOUT_POLICY: Final = Change(
    "consumer_timeout_policy",
    (4, 3),
    UpgradeEffect.CHANGES,
    "Consumer timeouts stop applying",
    "Only quorum queues enforce a consumer timeout. In other queues, a stuck consumer keeps its unacked messages.",
    "If you rely on the timeout, replace the queue with a quorum queue.",
)
GLOBAL_PREFETCH: Final = Change(
    "global_prefetch",
    (4, 3),
    UpgradeEffect.CHANGES,
    "Global prefetch becomes per-consumer prefetch",
    "The limit applies to each new consumer instead of the whole channel, so the client can receive more messages.",
    "Call basic.qos with global set to false, and choose a limit for each consumer.",
    "deprecated_features.permit.global_qos = true",
)
TWO_NODES: Final = Change(
    "two_nodes",
    (4, 3),
    UpgradeEffect.CHANGES,
    "A two-node cluster needs both nodes",
    "Khepri requires a majority of the nodes, so the cluster is unavailable while either node is down.",
    "Add a third node.",
)
AMQP_1_CLIENT: Final = Change(
    "amqp_1_client",
    (4, 3),
    UpgradeEffect.VERIFY,
    "AMQP 1.0 clients",
    "RabbitMQ 4.3 rejects version 1 addresses, such as /queue/NAME. Warren can't see which format a client uses.",
    "From RabbitMQ 4.0, use version 2 addresses: /queues/NAME and /exchanges/NAME/KEY.",
    "deprecated_features.permit.amqp_address_v1 = true",
)
OTHER_PLUGIN: Final = Change(
    "third_party_plugin",
    (),
    UpgradeEffect.VERIFY,
    "Plugins that aren't part of open source RabbitMQ",
    "A node doesn't start if an enabled plugin is missing or incompatible.",
    "Get a build of the plugin for each version on the upgrade path, or disable the plugin.",
)
LAZY_MODE: Final = Change(
    "queue_mode",
    (3, 12),
    UpgradeEffect.IGNORED,
    "Lazy queue mode",
    "The setting has no effect, because all classic queues keep their messages on disk.",
    "Remove queue-mode from policies. Clients must keep x-queue-mode until you recreate the queue, because the broker "
    "still compares this argument.",
)
VERSION_1_POLICY: Final = Change(
    "queue_version_policy",
    (4, 0),
    UpgradeEffect.IGNORED,
    "Policies that select version 1 storage",
    "Nodes convert all classic queues to version 2 when they start, which takes longer for long queues.",
    "Set queue-version to 2 before you upgrade, so that the queues are converted in advance.",
)
