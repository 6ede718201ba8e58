"""The severity, title and explanation of each type of advice."""

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, join_names
from brokers.status.text.dead_letter_routes import describe_routing_problem
from brokers.topology.advice import Advice, AdviceItem

# Severity, title and reason. Advice can be minutes old, so it has no message counts.
_WORDS = {
    Advice.LOST: ("warning", "Broken dead-letter route", "{fault}"),
    Advice.ENDLESS: (
        "warning",
        "Messages are retried indefinitely",
        (
            "Rejected messages wait in {others} and then return to the queue. A message that always fails will loop "
            "forever unless the consumers count the attempts."
        ),
    ),
    Advice.UNLIMITED_PREFETCH: (
        "warning",
        "No prefetch limit",
        (
            "One of this client’s channels has 1,000 or more unacked messages, which are unavailable to other "
            "consumers. Set a prefetch count such as 100 in the client (basic.qos)."
        ),
    ),
    Advice.UNBOUNDED: (
        "warning",
        "Queue can grow without a limit",
        (
            "The queue has a large backlog and no consumers, length limit or TTL. If the disk fills up, RabbitMQ "
            "blocks all publishers. With a length limit and reject-publish, only this queue rejects new messages."
        ),
    ),
    Advice.CONNECTION_CHURN: (
        "warning",
        "Clients are opening a connection per message",
        (
            "For at least 5 minutes, clients opened about {count} connections per second and published about as many "
            "messages. Opening a connection is expensive, so reuse connections."
        ),
    ),
    Advice.EVAPORATES: (
        "notice",
        "Dead letters will expire",
        "{fault} To keep the messages, remove the TTL. You can also replay or archive them.",
    ),
    Advice.UNREPLICATED: (
        "notice",
        "Queue is not replicated",
        (
            "This classic queue has a backlog, which is unavailable while its node is down. Consider "
            "migrating to a quorum queue."
        ),
    ),
    Advice.IDLE_ARGUMENT: ("notice", "{name} does not work as configured", "{says} This argument is set on {queues}."),
    Advice.IDLE_POLICY: (
        "notice",
        "Policy has no effect",
        "The policy matches {queues}. It is overridden by {says}, because only one policy applies to a queue.",
    ),
    Advice.MIRRORED: (
        "notice",
        "Policy uses classic queue mirroring",
        "RabbitMQ 4.0 and later ignore ha-mode and keep one replica. Move to quorum queues, then remove the key.",
    ),
    Advice.TRANSIENT: (
        "notice",
        "Transient non-exclusive queues are deprecated",
        "RabbitMQ 4.3 rejects them by default. This affects {queues}. Declare them as durable or exclusive.",
    ),
    Advice.UNSUPPORTED: (
        "notice",
        "RabbitMQ {name} is out of community support",
        "This RabbitMQ version no longer receives open source fixes. See Cluster › Upgrade readiness.",
    ),
}


def describe_advice(advised: AdviceItem) -> tuple[str, str, str]:
    """Return the severity, title and explanation of a configuration recommendation."""
    queues = advised.queues or ("",)
    values = {
        "name": advised.name,
        "says": advised.says,
        "count": formats.format_count(advised.figure),
        "fault": describe_routing_problem(advised.fault, "") if advised.fault else "",
        "others": join_names(queues[1:] or queues),
        "queues": f"{format_quantity(len(queues), 'queue')}: {join_names(queues)}",
    }
    severity, title, detail = _WORDS[advised.advice]
    return severity, title.format_map(values), detail.format_map(values)
