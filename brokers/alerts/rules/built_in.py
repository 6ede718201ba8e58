"""Ready-made alert rules, tuned so that idle brokers and deployments don't trigger them."""

from dataclasses import dataclass
from typing import Any

from brokers.alerts.rules.document import RuleDocument


@dataclass(frozen=True, slots=True)
class Template:
    """A ready-made rule with an explanation of what it detects."""

    why: str
    document: RuleDocument

    @property
    def duplicates_health_check(self) -> bool:
        """Whether Warren reports this fault without a rule. The rule then adds only its own routing and severity."""
        return self.document.name not in _THRESHOLDS


_THRESHOLDS = {
    "High failure ratio",
    "High redelivery ratio",
    "Messages wait too long",
    "Many unacknowledged messages",
    "Connection churn",
    "Publishers went silent",
    "Consumer lag above usual",
}


def _build_template(why: str = "", /, **fields: Any) -> Template:
    has_owners = fields.get("kind") not in {"node", "broker"}
    return Template(why, RuleDocument.model_validate({**fields, "notify_owners": has_owners}))


# URLs identify a template by its position, so add new ones at the end.
NUMBERED_TEMPLATES: tuple[Template, ...] = (
    _build_template(
        name="Backlog without consumers",
        note="Start the queue's consumers, and check their logs to see why they disconnected.",
        measure="consumer_state",
        **{"is": "stopped", "for": "10m"},
    ),
    _build_template(
        "Consumers have not acked any messages for 20 minutes. By default, RabbitMQ closes a consumer's channel "
        "after 30 minutes without an ack.",
        name="Consumers stalled",
        note="Check the consumer logs. If a consumer is stuck, close its connection on the queue page so that its "
        "messages are redelivered.",
        measure="consumer_state",
        **{"is": "stalled", "for": "20m"},
    ),
    _build_template(
        "Exclude queues that are meant to wait, such as those of offline MQTT devices.",
        name="Messages wait too long",
        note="Check the queue page for missing or slow consumers, and add more if needed.",
        measure="time_lag",
        **{"above": 1800, "for": "5m", "clear": 600},
    ),
    _build_template(
        name="Backlog grows",
        note="Check the queue page to see whether consumers are too few, slow or not acknowledging messages.",
        measure="consumer_state",
        **{"is": "falling_behind", "for": "15m"},
    ),
    _build_template(
        "A dead-letter queue is growing by more than an occasional failure.",
        name="Dead letters arrive",
        note="Peek at the newest dead letters to see why they failed. Replay them after fixing the cause.",
        measure="growth",
        dead_letters=True,
        **{"above": 5, "for": "2m", "clear": 1},
    ),
    _build_template(
        name="Many unacknowledged messages",
        note="Check that the consumers acknowledge messages, and set a prefetch limit.",
        measure="unacked",
        **{"above": 10_000, "for": "10m", "clear": 5_000},
    ),
    _build_template(
        "Some published messages are not reaching any queue. Unroutable messages are lost unless the publisher handles "
        "returned messages.",
        name="Unroutable messages",
        note="Check for a missing binding or a deleted queue.",
        measure="unroutable_rate",
        kind="vhost",
        **{"above": 0, "for": "1m"},
    ),
    _build_template(
        "A queue has reached its length limit and is dropping messages.",
        name="Queue loses messages",
        note="Check why the queue is full. To keep its messages, raise its limit or give it a dead-letter exchange.",
        measure="losing_messages",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
    _build_template(
        "A queue is unavailable to publishers and consumers.",
        name="Queue down",
        note="Start the nodes that host the queue. A quorum queue needs a majority of its replicas.",
        measure="down",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
    _build_template(
        "Cluster nodes have lost contact with each other and are running independently.",
        name="Network partition",
        note="Choose the partition that you trust most, and restart the nodes in the other partitions.",
        measure="partitioned",
        kind="broker",
        severity="critical",
        above=0,
    ),
    _build_template(
        "A node has reached its memory limit, so all publishers are blocked.",
        name="Memory alarm",
        note="Drain or purge the longest queues, or give the node more memory.",
        measure="memory_alarm",
        kind="node",
        severity="critical",
        above=0,
    ),
    _build_template(
        "A node has reached its free disk space limit, so all publishers are blocked.",
        name="Disk alarm",
        note="Free up disk space on the node, or drain the longest queues.",
        measure="disk_alarm",
        kind="node",
        severity="critical",
        above=0,
    ),
    _build_template(
        "Free disk space is predicted to reach the limit within a day, which would block publishers.",
        name="Disk runs low within a day",
        note="Free up disk space on the node before it reaches the limit.",
        measure="disk_margin",
        kind="node",
        **{"below": 1, "predict": "24h", "for": "30m"},
    ),
    _build_template(
        "A node is close to its memory limit. When a node reaches its memory limit, all publishers are blocked.",
        name="Memory runs out",
        note="Drain or purge the longest queues, or give the node more memory.",
        measure="memory_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _build_template(
        "A node is close to its Erlang process limit. A node that reaches this limit can't create connections, "
        "channels or queues.",
        name="Erlang processes run out",
        note="Check for clients that open too many connections, channels or queues.",
        measure="processes_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _build_template(
        "A node is close to its file descriptor limit. Clients can't connect to a node that has run out of file "
        "descriptors.",
        name="File descriptors run out",
        note="Check for clients that open too many connections, or raise the node's limit.",
        measure="fd_share",
        kind="node",
        **{"above": 0.8, "for": "5m"},
    ),
    _build_template(
        "A cluster node is down.",
        name="Node down",
        note="Start the node, and check its log to see why it stopped.",
        measure="running",
        kind="node",
        severity="critical",
        **{"below": 1, "for": "1m"},
    ),
    _build_template(
        name="Connection churn",
        note="Find the client that keeps reconnecting, and change it to reuse its connection.",
        measure="connection_open_rate",
        kind="broker",
        **{"above": 20, "for": "10m"},
    ),
    _build_template(
        "The management URL is not responding, so Warren is using a fallback node.",
        name="Management address unreachable",
        note="Check that the node is running, or enter another node's URL in the broker's settings.",
        measure="address_unreachable",
        kind="broker",
        **{"above": 0, "for": "5m"},
    ),
    _build_template(
        "Warren is failing to read Prometheus metrics from a node. As a result, some metrics are missing and "
        "polling puts more "
        "load on the broker.",
        name="Prometheus endpoint unusable",
        note="Enable the rabbitmq_prometheus plugin on the node, or enter its URL in the broker's settings.",
        measure="prometheus_unusable",
        kind="broker",
        severity="notice",
        **{"above": 0, "for": "15m"},
    ),
    _build_template(
        "Warren can't read some vhosts, so no rule can fire in those vhosts.",
        name="Vhosts can't be read",
        note="Grant the monitoring user access to these vhosts. Problems › Recommendations shows the command.",
        measure="vhosts_closed",
        kind="broker",
        severity="notice",
        **{"above": 0, "for": "15m"},
    ),
    _build_template(
        "The broker is not responding, so Warren can't evaluate other alert rules for this broker.",
        name="No answer from a broker",
        note="Check that the broker is running and that Warren can reach its management URL.",
        measure="staleness",
        kind="broker",
        severity="critical",
        **{"above": 60, "for": "1m"},
    ),
    _build_template(
        "The flow probe’s test messages are not being delivered. To use this rule, enable “Probe every minute” under "
        "Cluster › Flow probe.",
        name="Flow probe fails",
        note="Open Cluster › Flow probe to see which step is failing.",
        measure="probe_failed",
        kind="broker",
        severity="critical",
        **{"above": 0, "for": "1m"},
    ),
    _build_template(
        "Requires one week of history.",
        name="Publishers went silent",
        note="Check that the publishers are running, and that the queue is still bound to its exchange.",
        measure="publish_rate",
        usual=True,
        **{"below": 0.1, "for": "10m", "clear": 0.5},
    ),
    _build_template(
        "Requires one week of history.",
        name="Consumer lag above usual",
        note="Check the queue page for missing or slow consumers.",
        measure="time_lag",
        usual=True,
        **{"above": 10, "for": "2m", "clear": 2},
    ),
    _build_template(
        name="High redelivery ratio",
        note="Check the consumer logs for messages that are requeued. Dead-letter them after a few attempts.",
        measure="redeliver_ratio",
        **{"above": 0.5, "for": "10m", "clear": 0.25},
    ),
    _build_template(
        name="High failure ratio",
        note="Check the consumer logs and recent deploys. Replay the dead letters after fixing the cause.",
        measure="failure_ratio",
        **{"above": 0.2, "for": "15m", "clear": 0.1},
    ),
)
# The templates that Warren offers. A vhost's unroutable rate includes broadcasts that nobody needs to receive, such as
# Celery's. The problem that Warren detects on each exchange leaves those out.
TEMPLATES = tuple(template for template in NUMBERED_TEMPLATES if template.document.name != "Unroutable messages")
GENERIC_NOTES = frozenset(template.document.note for template in NUMBERED_TEMPLATES)
