"""Checks the policies with which Warren removes delivery limits, and removes the unused ones. Each change is audited.

While nothing changes, a run costs two requests for each vhost that has such a policy.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Final

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.jobs.periodic.parts import record_failure, record_skip
from brokers.messages.follow.collecting.checks import has_delivery_limit
from brokers.messages.followed.collected import is_collected
from brokers.messages.followed.models import AutoScanQueue
from brokers.messages.models import LimitProblem, UnlimitedQueue
from brokers.messages.reading.delivery_limit.policy_verification import delete_policy
from brokers.messages.reading.queue_lock import LEASE_MS, QueueBusyError, lock_idle_queue
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import fetch_queue_counts
from brokers.messages.reading.queues.planning import STOPPED_STATES
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import NotFoundError, ResponseError, UnreachableError
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.copies import (
    is_permanent_policy,
    parse_single_queue,
)
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import LIMIT_POLICY_PREFIX, VhostPolicies
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, audit_limit_policy
from dashboard.accounts.models import AuditEntry
from dashboard.messages.actions.policy_copies import CopySync, is_limit_removed

logger = logging.getLogger(__name__)

_EMPTY: Final = "The queue is empty."


def sync_limit_policies(broker_id: int) -> None:
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None:
        return
    polled = dict(broker.objects_seen.filter(kind=Kind.VHOST, gone_ms=None).values_list("name", "detail"))
    # An operator's command leaves a policy without a row.
    vhosts = {name for name, detail in polled.items() if LIMIT_POLICY_PREFIX.encode() in bytes(detail)}
    vhosts.update(UnlimitedQueue.objects.filter(broker=broker).values_list("vhost", flat=True))
    run = _Run(broker)
    try:
        for vhost in sorted(vhosts):
            with _continue_after_refusal():
                run.sync_vhost(vhost)
    except UnreachableError as error:
        # Polling reports the outage.
        logger.info("Could not check Warren’s policies on %s: %s", broker.name, error.detail)
        record_skip()


@contextmanager
def _continue_after_refusal() -> Iterator[None]:
    try:
        yield
    except QueueBusyError as error:
        logger.info("A policy check must wait: %s", error.detail)
    except ResponseError as error:
        logger.warning("Could not check a policy: %s", error.detail)
        record_failure(error)


class _Run:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.rules = broker.auto_scan_rules.all()

    @cached_property
    def database_id(self) -> str:
        return read_database_id()

    @cached_property
    def polled_counts(self) -> dict[tuple[str, str], tuple[float, float]]:
        """Each queue's ready messages and consumers."""
        snapshot = get_latest_snapshot(self.broker.pk)
        if snapshot is None:
            return {}
        table = snapshot.table(Kind.QUEUE)
        rows = zip(table.objects, table.get_metric_values("ready"), table.get_metric_values("consumers"), strict=True)
        return {(queue.vhost, queue.name): (ready, consumers) for queue, ready, consumers in rows}

    def sync_vhost(self, vhost: str) -> None:
        # The rows come first, so that a policy that is created meanwhile keeps its row.
        rows = {row.queue: row for row in UnlimitedQueue.objects.filter(broker=self.broker, vhost=vhost)}
        try:
            _, policies = facts.fetch_as_either_user(self.broker, lambda api: VhostPolicies.fetch(api, vhost, ""))
        except NotFoundError:
            policies = VhostPolicies((), ())
        # If a queue has both, its copy goes first.
        own = {
            parse_single_queue(policy.pattern): policy
            for policy in (*policies.operator_policies, *policies.policies)
            if is_permanent_policy(policy.name, policy.pattern)
        }
        for queue in rows.keys() - own.keys():
            rows[queue].delete()
        for queue, policy in own.items():
            with _continue_after_refusal():
                _QueueSync(self, rows.get(queue) or self._adopt(policy, queue), policy, policies).run()

    def _adopt(self, policy: Policy, queue: str) -> UnlimitedQueue:
        place = {"broker": self.broker, "vhost": policy.vhost}
        saves = AuditEntry.objects.filter(
            **place, action__in=("policy.set", "operator_policy.set"), subject=policy.name, outcome=ActionOutcome.DONE
        )
        state = {"removable_ms": 0 if saves.exists() else None}
        return UnlimitedQueue.objects.get_or_create(state, **place, queue=queue)[0]


class _QueueSync:
    def __init__(self, run: _Run, row: UnlimitedQueue, policy: Policy, policies: VhostPolicies) -> None:
        self._run = run
        self._broker = run.broker
        self._row = row
        self._policy = policy
        self._policies = policies
        self._is_copy = policies.get_policy(policy.name) is policy
        self._counts = run.polled_counts.get((row.vhost, row.queue))
        self._is_followed = any(rule.matches(row.vhost, row.queue) for rule in run.rules)
        if self._is_followed and row.is_kept:
            # Such a policy can be on a work queue, which a rule matches but doesn't follow.
            is_scanned = run.broker.auto_scan_queues.filter(vhost=row.vhost, queue=row.queue).exists()
            self._is_followed = is_scanned or is_collected(run.broker.pk, row.vhost, row.queue)

    def run(self) -> None:
        row = self._row
        row.save_changes(database_id=row.database_id or self._run.database_id)
        if row.database_id != self._run.database_id:
            row.save_changes(removable_ms=None)
        elif self._is_followed:
            row.save_changes(removable_ms=0)
        problem, detail = self._find_problem()
        if problem != row.problem:
            AutoScanQueue.objects.filter(broker=self._broker, vhost=row.vhost, queue=row.queue).update(fingerprint="")
        row.save_changes(problem=problem, detail=detail)
        self._remove_if_unused()

    def _find_problem(self) -> tuple[str, str]:
        """Return the problem and its detail, or empty strings."""
        row = self._row
        name = self._policy.name
        problem, detail = CopySync(self._broker, row, self._policy, self._policies).run() if self._is_copy else ("", "")
        if problem not in {"", LimitProblem.COPY}:
            return problem, detail
        regular = find_matching_policy(self._policies.policies, row.vhost, row.queue, "quorum")
        if not is_limit_removed(self._policies, regular, row.vhost, row.queue) and self._has_limit():
            return (
                LimitProblem.OVERRIDDEN,
                f"{name} no longer removes the limit, so a requeue can destroy the messages.",
            )
        if row.is_kept and self._counts and self._counts[1] > 0:
            return LimitProblem.CONSUMERS, (
                f"An interrupted read may have pushed messages over the limit, so Warren set {name}. "
                "While it exists, the queue’s consumers can retry a failing message forever."
            )
        return problem, detail

    def _has_limit(self) -> bool:
        try:
            info = facts.fetch_reported_queue_info(self._broker, self._row.vhost, self._row.queue, 1)
        except NotFoundError:
            return False
        return has_delivery_limit(info.facts)

    def _remove_if_unused(self) -> None:
        """Unacked messages show only in the statistics, so the policy must be unused in two runs."""
        row = self._row
        reason = self._find_reason_to_remove()
        since_ms = row.unused_since_ms or clock.now_ms()
        row.save_changes(unused_since_ms=since_ms if reason else None)
        # A followed queue may be declared again, as in a deployment. Another installation may follow it too.
        wait_ms = clock.HOUR_MS if self._is_followed or row.removable_ms is None else STATS_LAG_S * 1000
        if not reason or clock.now_ms() - since_ms < wait_ms or not self._may_remove():
            return
        with lock_idle_queue(self._broker, row.vhost, row.queue, LEASE_MS):
            if reason == _EMPTY and self._count_ready_messages() != 0:
                return
            with audit_limit_policy("remove", self._broker, self._policy, operator=not self._is_copy) as done:
                delete_policy(self._broker, self._policy, operator=not self._is_copy)
                done.record_change(self._policy.keys, None)
                done.detail = reason
            row.delete()

    def _may_remove(self) -> bool:
        if self._is_copy:
            return facts.can_set_policies(self._broker)
        return facts.can_set_operator_policies(self._broker)

    def _find_reason_to_remove(self) -> str:
        row = self._row
        is_needed_to_follow = self._is_followed and not self._is_copy
        is_wanted = is_needed_to_follow or row.removable_ms is None or clock.now_ms() < row.removable_ms
        if self._counts and (is_wanted or self._counts[0] > 0):
            return ""
        try:
            queue = facts.fetch_queue_record(self._broker, row.vhost, row.queue)
        except NotFoundError:
            return "The queue no longer exists."
        return "" if is_wanted or queue.messages != 0 or queue.state in STOPPED_STATES else _EMPTY

    def _count_ready_messages(self) -> int | None:
        try:
            with connect(get_amqp_address(self._broker, self._row.vhost), "Warren: count messages") as connection:
                return fetch_queue_counts(connection, self._row.queue)[0]
        except UnreachableError as error:
            # The other policies need only the management API.
            logger.info("Could not count the messages in %s: %s", self._row.queue, error.detail)
            return None
