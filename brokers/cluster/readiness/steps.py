"""The steps of a RabbitMQ upgrade, and the changes that must be checked by hand."""

from dataclasses import dataclass
from typing import Final

from brokers.cluster.readiness.inventory import Inventory
from brokers.cluster.readiness.releases import Release, Series, find_upgrade_path, format_release
from brokers.rabbitmq.permissions.decision import PASSIVE_DECLARE_CHECKED_SINCE
from brokers.rabbitmq.versions import parse_version_or_newest


@dataclass(frozen=True, slots=True)
class Step:
    """One step of an upgrade. `version` is the release series that the broker runs once the step is done."""

    version: str
    title: str
    detail: str


@dataclass(frozen=True, slots=True)
class ManualCheck:
    """A RabbitMQ change to check by hand. If `plugins` is set, it applies only if one of them is enabled."""

    since: Release
    text: str
    plugins: tuple[str, ...] = ()

    @property
    def version(self) -> str:
        return format_release(self.since)


_MQTT: Final = ("rabbitmq_mqtt", "rabbitmq_web_mqtt")
_LINKS: Final = (
    "rabbitmq_shovel",
    "rabbitmq_shovel_management",
    "rabbitmq_federation",
    "rabbitmq_federation_management",
)
_MANUAL_CHECKS: Final = (
    ManualCheck((3, 11), "A node accepts at most 65,536 connections unless you raise ERL_MAX_PORTS."),
    ManualCheck(
        (3, 13),
        "Erlang 26 verifies server certificates by default. Set a CA certificate for shovels, federation links and "
        "LDAP connections that use TLS.",
        (*_LINKS, "rabbitmq_auth_backend_ldap"),
    ),
    ManualCheck(
        (3, 13),
        "A node doesn't start with mqtt.subscription_ttl. Use mqtt.max_session_expiry_interval_seconds instead.",
        _MQTT,
    ),
    ManualCheck(
        (4, 0),
        "A node doesn't start with classic_queue.default_version = 1 or "
        "cluster_formation.randomized_startup_delay_range in rabbitmq.conf.",
    ),
    ManualCheck(
        (4, 0), "The default message size limit drops from 128 MiB to 16 MiB. To raise it, set max_message_size."
    ),
    ManualCheck(
        (4, 0),
        "The broker no longer increments the count in an x-death header that a client republishes. Count retries in "
        "your own header.",
    ),
    ManualCheck(
        (4, 0),
        "Replace mqtt.default_user and amqp1_0.default_user with anonymous_login_user.",
        (*_MQTT, "rabbitmq_amqp1_0"),
    ),
    ManualCheck((4, 0), "Quorum queues no longer ignore message priorities, so the delivery order can change."),
    ManualCheck((4, 1), "The default MQTT packet size limit drops from 256 MiB to 16 MiB.", _MQTT),
    ManualCheck((4, 2), "AMQP 1.0 messages without a header section are no longer durable."),
    ManualCheck(
        (4, 2),
        "The rabbitmq_raft metrics have new names. Update your Prometheus alerts and dashboards.",
        ("rabbitmq_prometheus",),
    ),
    ManualCheck(
        PASSIVE_DECLARE_CHECKED_SINCE,
        "A passive declaration requires configure, write or read permission on the queue or exchange. 4.2.6 and 4.3.0 "
        "accept only configure. Check this before you install the latest 4.2 patch release.",
    ),
    ManualCheck(
        (4, 3), "The cluster_partition_handling setting has no effect. A majority of the nodes must be online."
    ),
    ManualCheck((4, 3), "The consumer_timeout setting no longer applies to classic queues and streams."),
    ManualCheck(
        (4, 3),
        "On all quorum queues, the consumer timeout (30 minutes by default) cancels the consumer instead of closing "
        "its channel. The timeout now also applies to AMQP 1.0 and MQTT consumers.",
    ),
    ManualCheck(
        (4, 3),
        "Quorum queue priorities become strict, so high priorities can starve lower ones. A message without a "
        "priority counts as 4. Check the publishers that set a priority.",
    ),
    ManualCheck(
        (4, 3),
        "If a network partition cuts off a consumer's node, a quorum queue requeues the unacked messages after 60 s. "
        "To change the delay, set consumer_disconnected_timeout.",
    ),
    ManualCheck((4, 3), "Purging a quorum queue also deletes the messages that await at-least-once dead-lettering."),
    ManualCheck((4, 3), "Binding a Direct Reply-to queue (amq.rabbitmq.reply-to) fails instead of having no effect."),
    ManualCheck(
        (4, 3),
        "AMQP 1.0 stream filters and offsets are ignored unless the client sends them as described types. To keep "
        "the old behavior, set deprecated_features.permit.amqp_filter_set_bug = true.",
    ),
    ManualCheck(
        (4, 3),
        "If the cluster ran rabbitmq_amqp1_0 on 3.13 and still has AMQP 1.0 clients, do a rolling restart after you "
        "enable the rabbitmq_4.0.0 feature flag and before you install 4.3.",
    ),
    ManualCheck(
        (4, 3),
        "Some STOMP subscriptions get exclusive queues instead of transient ones.",
        ("rabbitmq_stomp", "rabbitmq_web_stomp"),
    ),
    ManualCheck((4, 3), "Restarting a federation link or deleting a shovel requires the policymaker tag.", _LINKS),
    ManualCheck((4, 3), "The management plugin no longer serves rabbitmqadmin v1. Use rabbitmqadmin v2."),
)


def list_manual_checks(inventory: Inventory, target: Series) -> list[ManualCheck]:
    """Return the manual checks that apply to an upgrade to the latest patch release of `target`.

    A check that concerns a plugin is included if that plugin is enabled, or if the list of enabled plugins is unknown.
    """
    plugins = inventory.plugins
    return [
        check
        for check in _MANUAL_CHECKS
        if parse_version_or_newest(inventory.version) < check.since
        and check.since[:2] <= target.release
        and not (check.plugins and plugins and plugins.isdisjoint(check.plugins))
    ]


def plan_upgrade_steps(current: Release, target: Series, *, in_place: bool = True) -> list[Step]:
    """Return the steps of a rolling upgrade or, if `in_place` is false, of a migration to a new cluster."""
    name = format_release(current)
    if not in_place:
        return [
            Step(name, "Prepare", "Fix the findings, and export the definitions."),
            Step(
                target.name, f"Create a {target.name} cluster", f"Use Erlang {target.erlang}. Import the definitions."
            ),
            Step(target.name, "Move the clients", "Federate the queues. Move consumers first, then publishers."),
        ]
    prepare = f"Fix the findings, and back up the data. Install the latest {name} patch release."
    steps = [Step(name, "Prepare", prepare)]
    for series in find_upgrade_path(current, target):
        khepri = ", including khepri_db" if series.release == (4, 2) and target.release > (4, 2) else ""
        detail = (
            f"Install the latest patch release with Erlang {series.erlang}, one node at a time. "
            f"Then enable all stable feature flags{khepri}."
        )
        steps.append(Step(series.name, f"Upgrade to {series.name}", detail))
    return steps
