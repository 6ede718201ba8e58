"""Decides whether a queue can be collected without losing a message, or taking one from an application."""

from typing import Final

from brokers.jobs.models import LIVE, Job
from brokers.messages.errors import ArchiveFullError
from brokers.messages.follow.safety import Obstacle, ReasonCode, find_obstacle_in_policy_copy
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import ArchiveKey, Reason
from brokers.messages.reading.delivery_limit.permanent_policy import plan_limit_policy
from brokers.messages.reading.lock_cleanup import find_leftover_temporary_policy
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import QueueProperties
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.messages.store import segments, space
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.queues import get_dead_letter_settings, is_named_like_dead_letter_queue
from brokers.rabbitmq.policies.derived import is_delivery_limit_disabled
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, get_recent_topology

# If a queue keeps a delivery limit, collecting uses at most this many of a message's redeliveries.
MAX_INTERRUPTIONS: Final = 5

_RETRIES: Final = "Warren will try again."
DISK_FULL: Final = Obstacle("Warren’s disk is full.", "Free up disk space.")
UNREADABLE_KEY: Final = Obstacle(
    "Warren can’t decrypt the messages that it has stored.", "Add the missing key to the key list, and restart Warren."
)
CONSUMERS: Final = Obstacle("The queue has consumers.", "Warren can follow it when it has none.", ReasonCode.CONSUMERS)
POLLED: Final = Obstacle(
    "A client seems to be polling the queue with basic.get.",
    "Warren can follow it if that client misses its next poll.",
    ReasonCode.TEMPORARY,
)
UNKNOWN_COLLECTOR: Final = Obstacle(
    "Another Warren process is moving this vhost’s dead letters to its archive.",
    "Warren can follow the queue when that process stops.",
    ReasonCode.TEMPORARY,
)
RETRY_QUEUE: Final = Obstacle(
    "This is a retry queue: RabbitMQ routes its expired messages to another queue.",
    "Follow the queue in which the messages end up.",
)
ROUTE_CHANGED: Final = Obstacle(
    "The queue’s dead-letter settings have just changed.", "Wait a moment.", ReasonCode.TEMPORARY
)
UNKNOWN_ROUTE: Final = Obstacle(
    "The vhost has too many routes for Warren to tell whether this is a retry queue.",
    "Remove the queue’s own dead-letter exchange.",
)
REPLAYING: Final = Obstacle(
    "A job is using the queue.", "Warren checks it again when the job ends or is canceled.", ReasonCode.REPLAYING
)
MISSING: Final = Obstacle("The queue doesn’t exist.", "Declare the queue.", ReasonCode.MISSING)
NOT_RUNNING: Final = Obstacle("The queue is not running.", _RETRIES, ReasonCode.TEMPORARY)
FAILED: Final = Obstacle(
    "The last attempt failed.", f"{_RETRIES} The worker’s log has the error.", ReasonCode.TEMPORARY
)
UNREACHABLE: Final = Obstacle(
    "Warren can’t reach the broker’s management API or its AMQP port.",
    f"Following needs both. {_RETRIES}",
    ReasonCode.TEMPORARY,
)
LEFTOVER_POLICY: Final = Obstacle("Warren could not remove a peek’s temporary policy.", _RETRIES, ReasonCode.TEMPORARY)
NOT_DEAD_LETTERS: Final = Obstacle(
    "Warren doesn’t treat this as a dead-letter queue.", "If it is one, mark it as a dead-letter queue."
)
INTERRUPTED: Final = Obstacle(
    f"Following was interrupted {MAX_INTERRUPTIONS} times in a row, and could use up the queue’s delivery limit.",
    "Check the worker’s log, then confirm again.",
)


def find_obstacle_in_archive(broker: Broker, vhost: str | None = None) -> Obstacle | None:
    """Pass `vhost` if the result is for that vhost's viewers, who may not see the names of other queues."""
    try:
        space.require_archive_space()
    except ArchiveFullError as error:
        largest = space.describe_largest_queue(None if vhost is None else (broker.pk, vhost))
        return Obstacle(f"{error.detail} {largest}".strip(), error.remedy)
    # A process with the wrong key would store messages that no other process can read.
    newest = ArchiveKey.objects.filter(broker=broker).order_by("pk").last()
    return UNREADABLE_KEY if newest and not segments.can_decrypt(newest) else None


def find_obstacle_in_records(broker: Broker, vhost: str, queue: str) -> Obstacle | None:
    """Return why a queue must wait, according to Warren's own database."""
    if not all(
        map(segments.can_decrypt, segments.get_queue_keys(broker.pk, vhost, queue).exclude(reason=Reason.PEEKED))
    ):
        return UNREADABLE_KEY
    jobs = Job.objects.filter(source=build_queue_lock_key(broker.pk, vhost, queue), state__in=LIVE)
    if any(job.kind != REPLAY or parse_replay_spec(job.params).uses_queue for job in jobs):
        return REPLAYING
    if find_leftover_temporary_policy(broker, vhost, queue):
        return LEFTOVER_POLICY
    return find_obstacle_in_policy_copy(broker.pk, vhost, queue) or find_obstacle_in_role(broker, vhost, queue)


def find_obstacle_in_role(broker: Broker, vhost: str, queue: str) -> Obstacle | None:
    """Return an obstacle if the last poll showed that this isn't a dead-letter queue."""
    polled = broker.objects_seen.filter(kind=Kind.QUEUE, vhost=vhost, name=queue, gone_ms=None).first()
    detail = decode_queue_detail(bytes(polled.detail if polled else b""))
    is_known = detail.type is not None and not detail.role_unknown
    if not is_known or detail.is_dead_letter_queue:
        return None
    return RETRY_QUEUE if detail.waits else NOT_DEAD_LETTERS


def find_obstacle_in_settings(broker: Broker, vhost: str, queue: str, info: QueueInfo) -> Obstacle | None:
    """Return why a queue must not be collected, whatever its delivery limit. Raises BrokerError."""
    facts = info.facts
    policy = info.record.effective_policy or {}
    checks = (
        (
            facts.queue_type not in {"classic", "quorum"},
            "Only classic and quorum queues can be followed.",
            "Dead-letter to a classic or quorum queue.",
        ),
        (facts.exclusive_queue, "The queue is exclusive to another connection.", "Declare it as non-exclusive."),
        (facts.auto_delete, "RabbitMQ would auto-delete the queue after a read.", "Declare it without auto-delete."),
        (
            "x-expires" in info.record.declared_arguments or "expires" in policy,
            "Following would keep the queue from expiring.",
            "Remove its expires setting.",
        ),
        (
            "federation-upstream" in policy or "federation-upstream-set" in policy,
            "Following would pull messages from the queue’s federation upstream.",
            "Exclude the queue from the federation policy.",
        ),
    )
    for applies, reason, remedy in checks:
        if applies:
            return Obstacle(reason, remedy)
    if facts.is_stopped:
        return NOT_RUNNING
    if facts.exclusive_consumer:
        return CONSUMERS
    settings = get_dead_letter_settings(queue, info.record.declared_arguments, policy, facts.queue_type)
    if settings.exchange is None:
        return None
    topology = get_recent_topology(broker, vhost, unattended=True)
    if topology.dead_letter_settings_by_queue.get(queue) != settings:
        return ROUTE_CHANGED
    if not topology.dead_letter_routes.complete:
        return UNKNOWN_ROUTE
    return RETRY_QUEUE if _is_retry_queue(topology, queue) else None


def _is_retry_queue(topology: Topology, queue: str) -> bool:
    """Return whether the messages of a queue with a dead-letter exchange may be waiting to move on.

    The exchange alone proves nothing, because a catch-all policy also gives one to dead-letter queues.
    """
    routes = topology.dead_letter_routes
    targets = set(routes.targets.get(queue, ())) - {queue}
    if topology.dead_letter_settings_by_queue[queue].expires:
        return bool(targets) or queue in routes.waiting
    # Each message can have its own TTL.
    others = {target for target in targets if not is_named_like_dead_letter_queue(target)}
    return any(target not in routes.dead_letter_queues or queue in routes.targets.get(target, ()) for target in others)


def has_delivery_limit(facts: QueueProperties) -> bool:
    """Return whether enough requeues would drop a message. Before RabbitMQ 4.0, a negative limit allows none."""
    limit = facts.delivery_limit
    return limit is not None and (limit < 0 or not is_delivery_limit_disabled(limit))


def find_obstacle_in_delivery_limit(info: QueueInfo) -> Obstacle | None:
    """Return an obstacle unless every arrival survives the requeue that follows if Warren is killed."""
    facts = info.facts
    if not has_delivery_limit(facts):
        return None
    highest = _compute_highest_count_on_arrival(facts)
    if highest is not None and highest + MAX_INTERRUPTIONS <= (facts.delivery_limit or 0):
        return None
    plan = plan_limit_policy(info)
    return Obstacle(
        f"If Warren were killed during a move, RabbitMQ could drop messages that exceed the queue’s delivery limit "
        f"of {facts.delivery_limit}.",
        plan.remedy,
        ReasonCode.NEEDS_POLICY if plan.policy else ReasonCode.OTHER,
    )


def _compute_highest_count_on_arrival(facts: QueueProperties) -> int | None:
    """Return None if a message can arrive with any delivery count."""
    if not get_requeue_rules(facts.version).carries_count:
        return 0
    if facts.sources is None:
        return None
    highest = 0
    for source in facts.sources:
        if source.queue_type != "quorum" or source.delivery_limit is None:
            return None
        highest = max(highest, source.delivery_limit + 1)
    return highest
