"""Checks on the broker what each mode would do with a queue, before a rule is saved. No message is read."""

from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from brokers.core import clock
from brokers.core.text.formats import format_duration
from brokers.messages.follow import safety
from brokers.messages.follow.collecting import checks, monitor, retention
from brokers.messages.follow.collecting.other_readers import Readers, find_readers
from brokers.messages.follow.collecting.session import Session
from brokers.messages.follow.read import predict_memory_obstacle
from brokers.messages.follow.safety import Obstacle
from brokers.messages.follow.status import PAUSED
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.give_way import suspend_auto_scans, suspend_collecting
from brokers.messages.followed.models import AutoScanRule, CollectedQueue, FollowMode
from brokers.messages.models import describe_protocol_question
from brokers.messages.reading.delivery_limit.permanent_policy import CANNOT_APPLY, plan_limit_policy
from brokers.messages.reading.queues import facts
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError, NoVhostPermissionsError
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker
from brokers.status.broker_facts import BrokerFacts, load_broker_facts
from brokers.status.duplicate_clusters import is_same_cluster

# The most queues that one request checks or confirms.
MAX_QUEUES: Final = 250
_COUNTED_WITHIN_MS: Final = 1_000

QueueKey = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether a mode works for a queue. If `sets_policy` is true, that assumes the permanent policy."""

    obstacle: Obstacle | None = None
    sets_policy: bool = False
    # Whether the remedy is a policy that Warren can't set.
    needs_own_policy: bool = False


@dataclass(frozen=True, slots=True)
class QueuePreview:
    vhost: str
    name: str
    scan: Verdict
    collect: Verdict
    ready: int | None = None
    ttl_ms: int | None = None
    # Whether scans require a rule with `raise_delivery_counts`.
    raises_counts: bool = False
    readers: Readers | None = None
    # Which other readers Warren can't detect, and why.
    unknown_readers: str = ""
    limits: str = ""
    protocol_question: str = ""

    @property
    def other_reader(self) -> str:
        return self.readers.reason if self.readers else ""

    @property
    def key(self) -> QueueKey:
        return self.vhost, self.name

    @property
    def ttl_text(self) -> str:
        return "" if self.ttl_ms is None else format_duration(self.ttl_ms / 1000)

    def get_verdict(self, mode: str) -> Verdict:
        return self.collect if mode == FollowMode.COLLECT else self.scan


def list_matching_queues(rule: AutoScanRule) -> list[QueueKey]:
    """Return the dead-letter queues that a rule matches. A queue that it names exactly needn't have been polled."""
    if rule.only_queue:
        return [rule.only_queue]
    rows = rule.broker.objects_seen.filter(kind=Kind.QUEUE, gone_ms=None).values_list("vhost", "name", "detail")
    return sorted(
        (vhost, name)
        for vhost, name, detail in rows
        if rule.matches(vhost, name) and decode_queue_detail(bytes(detail)).is_dead_letter_queue
    )


def preview_queues(
    broker: Broker, keys: Iterable[QueueKey], *, allow_policy: bool, may_raise_counts: bool
) -> list[QueuePreview]:
    """Check queues with one HTTP request and one passive declare each. Raises BrokerError."""
    with closing(Session(broker, "Warren: count messages")) as session:
        checker = _Checker(session, allow_policy=allow_policy, may_raise_counts=may_raise_counts)
        return [checker.check(*key) for key in sorted(keys)]


def _find_other_collector(broker: Broker, vhost: str, name: str) -> Obstacle | None:
    """Return an obstacle if the cluster was added twice, because each archive would get only some of the messages."""
    rows = get_collected_queues().filter(vhost=vhost, queue=name).exclude(broker=broker)
    for row in rows.select_related("broker__poll_state"):
        ours = load_broker_facts(BrokerFacts, broker, clock.now_ms()).cluster
        theirs = load_broker_facts(BrokerFacts, row.broker, clock.now_ms()).cluster
        if ours and theirs and is_same_cluster(ours, theirs):
            return Obstacle(
                f"Warren already moves this queue’s messages on {row.broker.name}, which is the same cluster.",
                "Stop following it there first.",
            )
    return None


class _Checker:
    def __init__(self, session: Session, *, allow_policy: bool, may_raise_counts: bool) -> None:
        self._session = session
        self._broker = session.broker
        self._allow_policy = allow_policy
        self._may_raise_counts = may_raise_counts
        self._archive_obstacle = checks.find_obstacle_in_archive(session.broker)

    @cached_property
    def _can_set_policies(self) -> bool:
        return facts.can_set_operator_policies(self._broker)

    def check(self, vhost: str, name: str) -> QueuePreview:
        obstacle = PAUSED if self._broker.paused else checks.find_obstacle_in_role(self._broker, vhost, name)
        if obstacle is None:
            try:
                return self._check_on_broker(vhost, name)
            except NotFoundError:
                obstacle = checks.MISSING
            except ForbiddenError, NoVhostPermissionsError:
                obstacle = safety.FORBIDDEN
        return QueuePreview(vhost, name, Verdict(obstacle), Verdict(obstacle))

    def _check_on_broker(self, vhost: str, name: str) -> QueuePreview:
        place = {"broker": self._broker, "vhost": vhost, "queue": name}
        row = get_collected_queues().filter(**place).first() or CollectedQueue(**place)
        info = self._session.fetch_queue_info(vhost, name)
        if not info.facts.is_stopped and not info.facts.exclusive_queue:
            ready, consumers = self._session.fetch_counts(vhost, name)
            if consumers:
                # The consumer may be Warren's own.
                suspend_auto_scans(self._broker.pk, vhost, name)
                suspend_collecting(self._broker.pk, vhost, name, _COUNTED_WITHIN_MS)
                ready, consumers = self._session.fetch_counts(vhost, name)
            info = replace(info, facts=replace(info.facts, ready=ready, consumers=consumers))
        collect_obstacle = (
            checks.find_obstacle_in_settings(self._broker, vhost, name, info)
            or _find_other_collector(self._broker, vhost, name)
            or (checks.CONSUMERS if info.facts.consumers else None)
            or self._archive_obstacle
        )
        return QueuePreview(
            vhost,
            name,
            scan=self._judge(info, self._find_scan_obstacle),
            collect=self._judge(info, lambda one: collect_obstacle or checks.find_obstacle_in_delivery_limit(one)),
            ready=info.facts.ready,
            ttl_ms=retention.compute_operator_ttl(info) if row.shorter_ttl_ms is None else row.ttl_ms,
            raises_counts=safety.raises_delivery_counts(info),
            readers=find_readers(self._session, row, info),
            unknown_readers=self._describe_unknown_readers(info),
            limits=monitor.describe_limits(info),
            protocol_question=describe_protocol_question(self._broker.pk, vhost, name),
        )

    def _describe_unknown_readers(self, info: facts.QueueInfo) -> str:
        if info.overview.disable_stats or info.overview.rates_mode == "none":
            return "Warren can miss other readers, because RabbitMQ’s message statistics are disabled."
        tags = self._session.clients.tags
        if "administrator" in tags or {"monitoring", "policymaker"} <= tags:
            return ""
        return "Warren can miss other readers, unless its management user has the monitoring and policymaker tags."

    def _find_scan_obstacle(self, info: facts.QueueInfo) -> Obstacle | None:
        found = info.facts
        return (
            safety.find_obstacle_in_counts(found.queue_type, found.ready or 0, found.consumers)
            or safety.find_obstacle_in_settings(info, may_raise_counts=self._may_raise_counts)
            or predict_memory_obstacle(self._broker, info)
        )

    def _judge(self, info: facts.QueueInfo, find_obstacle: Callable[[facts.QueueInfo], Obstacle | None]) -> Verdict:
        plan = plan_limit_policy(info)
        if info.facts.delivery_limit is None or plan.own_policy is None:
            return Verdict(find_obstacle(info))
        if obstacle := find_obstacle(replace(info, facts=replace(info.facts, delivery_limit=None))):
            return Verdict(obstacle)
        can_apply = plan.policy is not None and self._can_set_policies
        if self._allow_policy and can_apply:
            return Verdict(sets_policy=True)
        obstacle = find_obstacle(info)
        if obstacle is None or can_apply:
            return Verdict(obstacle)
        remedy = f"{CANNOT_APPLY} Remove the limit yourself: {plan.command}" if plan.policy else plan.remedy
        return Verdict(Obstacle(obstacle.reason, remedy), needs_own_policy=True)
