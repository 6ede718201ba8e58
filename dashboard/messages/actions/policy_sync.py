"""Keeps Warren's copies of policies current, and removes the unused ones. Each change is audited.

While nothing changes, a run costs one request for each vhost that has a copy.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cached_property
from typing import Any, Final

import msgspec

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.jobs.periodic.parts import record_failure, record_skip
from brokers.messages.auto_scans.collected import is_collected
from brokers.messages.auto_scans.models import AutoScanQueue
from brokers.messages.delivery_limit.permanent_policy import describe_outdated_copy
from brokers.messages.delivery_limit.policy_verification import (
    PolicyIgnoredError,
    delete_policy,
    replace_policy,
    save_policy,
)
from brokers.messages.models import CopyProblem, PolicyCopy
from brokers.messages.peek.planning import STOPPED_STATES, compute_delivery_limit
from brokers.messages.queues import facts
from brokers.messages.queues.counts import fetch_queue_counts
from brokers.messages.queues.unacked import STATS_LAG_S
from brokers.messages.reading.queue_lock import LEASE_MS, QueueBusyError, lock_idle_queue
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import NotFoundError, ResponseError, UnreachableError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.copies import (
    get_copied_settings,
    is_own_policy,
    is_policy_copy,
    parse_single_queue,
    predict_sources,
)
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.limits import SUPPORTED_KEYS
from brokers.rabbitmq.policies.vhost import LIMIT_POLICY_PREFIX, is_temporary_policy
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, AuditedAction, audit_policy_copy
from dashboard.accounts.models import AuditEntry

logger = logging.getLogger(__name__)

# A change is applied only if the copy was current this recently. A queue can outgrow a limit that it never got.
_RECENT_MS: Final = 600_000
# That time is rounded down to this step, to save writes.
_STEP_MS: Final = 120_000
_EMPTY: Final = "The queue is empty, and Warren doesn’t follow it."


def sync_limit_policies(broker_id: int) -> None:
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None:
        return
    polled = dict(broker.objects_seen.filter(kind=Kind.VHOST, gone_ms=None).values_list("name", "detail"))
    # An earlier release or an operator's command leaves a copy without a row.
    vhosts = {name for name, detail in polled.items() if LIMIT_POLICY_PREFIX.encode() in bytes(detail)}
    vhosts.update(PolicyCopy.objects.filter(broker=broker).values_list("vhost", flat=True))
    run = _Run(broker)
    try:
        for vhost in sorted(vhosts):
            with _continue_after_refusal():
                run.sync_vhost(vhost)
    except UnreachableError as error:
        # Polling reports the outage.
        logger.info("Could not check the policy copies on %s: %s", broker.name, error.detail)
        record_skip()


@contextmanager
def _continue_after_refusal() -> Iterator[None]:
    try:
        yield
    except QueueBusyError as error:
        logger.info("A policy copy must wait: %s", error.detail)
    except ResponseError as error:
        logger.warning("Could not check a policy copy: %s", error.detail)
        record_failure(error)


class _Run:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.rules = broker.auto_scan_rules.all()

    @cached_property
    def database_id(self) -> str:
        return read_database_id()

    @cached_property
    def can_set_policies(self) -> bool:
        return facts.can_set_policies(self.broker)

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
        # The rows come first, so that a copy that is created meanwhile keeps its row.
        rows = {row.queue: row for row in PolicyCopy.objects.filter(broker=self.broker, vhost=vhost)}
        try:
            _, policies = facts.fetch_as_either_user(self.broker, lambda api: api.list_policies(vhost))
        except NotFoundError:
            policies = []
        originals = [policy for policy in policies if not is_own_policy(policy.name, policy.pattern)]
        copies = {parse_single_queue(one.pattern): one for one in policies if is_policy_copy(one.name, one.pattern)}
        for queue in rows.keys() - copies.keys():
            rows[queue].delete()
        for queue, copy in copies.items():
            with _continue_after_refusal():
                _CopySync(self, rows.get(queue) or self._adopt(copy, queue), copy, originals).run()

    def _adopt(self, copy: Policy, queue: str) -> PolicyCopy:
        place = {"broker": self.broker, "vhost": copy.vhost}
        saves = AuditEntry.objects.filter(**place, action="policy.set", subject=copy.name, outcome=ActionOutcome.DONE)
        state = {"removable_ms": 0 if saves.exists() else None}
        return PolicyCopy.objects.get_or_create(state, **place, queue=queue)[0]


class _CopySync:
    def __init__(self, run: _Run, row: PolicyCopy, copy: Policy, originals: list[Policy]) -> None:
        self._run = run
        self._broker = run.broker
        self._row = row
        self._copy = copy
        self._originals = originals
        self._counts = run.polled_counts.get((row.vhost, row.queue))
        self._is_followed = any(rule.matches(row.vhost, row.queue) for rule in run.rules)
        if self._is_followed and row.is_kept:
            # Such a copy can be on a work queue, which a rule matches but doesn't follow.
            is_scanned = run.broker.auto_scan_queues.filter(vhost=row.vhost, queue=row.queue).exists()
            self._is_followed = is_scanned or is_collected(run.broker.pk, row.vhost, row.queue)

    def run(self) -> None:
        row = self._row
        self._save(database_id=row.database_id or self._run.database_id)
        if row.database_id != self._run.database_id:
            self._save(removable_ms=None)
        elif self._is_followed:
            self._save(removable_ms=0)
        problem, detail = self._follow_source()
        if not problem and row.is_kept and self._counts and self._counts[1] > 0:
            problem = CopyProblem.CONSUMERS
            detail = (
                f"An interrupted read may have pushed messages over the limit, so Warren set {self._copy.name}. "
                "While it exists, the queue’s consumers can retry a failing message forever."
            )
        if problem != row.problem:
            AutoScanQueue.objects.filter(broker=self._broker, vhost=row.vhost, queue=row.queue).update(fingerprint="")
        self._save(problem=problem, detail=detail)
        self._remove_if_unused()

    def _follow_source(self) -> tuple[str, str]:
        """Return the problem that remains and its detail, or empty strings."""
        row = self._row
        copy = self._copy
        source = next(iter(predict_sources(self._originals, copy, row.source)), None)
        is_current = get_copied_settings(copy) == get_copied_settings(source) == row.settings
        if is_current and (source is None or source.priority < copy.priority):
            self._save_as_current(source)
            return "", ""
        try:
            _, queue = facts.fetch_as_either_user(
                self._broker, lambda api: api.fetch_applied_policy(row.vhost, row.queue)
            )
        except NotFoundError:
            return "", ""
        if queue.type != "quorum":
            return "", ""
        if is_temporary_policy(queue.policy) or queue.state in STOPPED_STATES:
            return row.problem, row.detail
        if queue.policy == copy.name:
            below = [policy for policy in self._originals if policy.priority <= copy.priority]
            return self._copy_source(predict_sources(below, copy, row.source), is_applied=True)
        # An overridden copy follows too, because it applies again as soon as the other policy is deleted.
        reported = [policy for policy in self._originals if policy.name == queue.policy]
        problem, detail = self._copy_source(reported, is_applied=False)
        version = facts.fetch_broker_version(self._broker)
        limit = compute_delivery_limit(version, queue.declared_arguments, reported[0].keys if reported else {})
        if limit is None or is_delivery_limit_disabled(limit):
            return problem, detail
        return CopyProblem.OVERRIDDEN, f"The policy {copy.name} doesn’t apply, so a requeue can destroy the messages."

    def _copy_source(self, sources: list[Policy], *, is_applied: bool) -> tuple[str, str]:
        row = self._row
        source = next(iter(sources), None)
        settings = get_copied_settings(source)
        if settings != get_copied_settings(self._copy):
            outdated = describe_outdated_copy(self._copy, source)
            if settings != row.rejected and (reason := self._find_reason_to_ask(sources)):
                return CopyProblem.OUTDATED, f"{outdated} {reason}"
            if settings == row.rejected or not self._try_update(settings, is_applied=is_applied):
                self._save(rejected=settings)
                reason = (
                    "RabbitMQ did not apply the update, so Warren restored the policy and stopped reading the queue."
                )
                return CopyProblem.NOT_APPLIED, f"{outdated} {reason}"
        self._save_as_current(source)
        return "", ""

    def _save_as_current(self, source: Policy | None) -> None:
        name = source.name if source else ""
        current_ms = clock.now_ms() // _STEP_MS * _STEP_MS
        self._save(source=name, settings=get_copied_settings(source), current_ms=current_ms, rejected=None)

    def _find_reason_to_ask(self, sources: list[Policy]) -> str:
        if not self._run.can_set_policies:
            return "Warren’s management user lacks the policymaker tag."
        if len(sources) > 1:
            return f"RabbitMQ could also apply {sources[1].name}, which has the same priority."
        if get_copied_settings(self._copy) != self._row.settings or clock.now_ms() - self._row.current_ms > _RECENT_MS:
            return "Warren didn’t see this change happen, so its own policy applies until you confirm the update."
        return ""

    def _try_update(self, settings: dict[str, Any], *, is_applied: bool) -> bool:
        copy = self._copy
        limit = {key: value for key, value in copy.keys.items() if key == DELIVERY_LIMIT}
        updated = msgspec.structs.replace(copy, definition=settings | limit)
        # Only an unfamiliar key can make RabbitMQ ignore the copy, and no read may requeue while it does.
        may_be_ignored = settings.keys() - copy.keys.keys() - SUPPORTED_KEYS["quorum"]
        try:
            with self._lock() if may_be_ignored else nullcontext(), self._audit("update") as done:
                if is_applied:
                    replace_policy(self._broker, self._row.queue, copy, updated)
                else:
                    save_policy(self._broker, updated)
                done.record_change(copy.keys, updated.keys)
                done.detail = f"Copied the current policy of {self._row.queue}."
        except PolicyIgnoredError as error:
            logger.warning("Could not update %s on %s: %s", copy.name, self._broker.name, error.detail)
            return False
        return True

    def _remove_if_unused(self) -> None:
        """Unacked messages show only in the statistics, so the copy must be unused in two runs."""
        row = self._row
        reason = self._find_reason_to_remove()
        since_ms = row.unused_since_ms or clock.now_ms()
        self._save(unused_since_ms=since_ms if reason else None)
        # A followed queue may be declared again, as in a deployment. Another installation may follow it too.
        wait_ms = clock.HOUR_MS if self._is_followed or row.removable_ms is None else STATS_LAG_S * 1000
        if not reason or clock.now_ms() - since_ms < wait_ms or not self._run.can_set_policies:
            return
        with self._lock():
            if reason == _EMPTY and self._count_ready_messages() != 0:
                return
            with self._audit("remove") as done:
                delete_policy(self._broker, self._copy)
                done.record_change(self._copy.keys, None)
                done.detail = reason
            row.delete()

    def _find_reason_to_remove(self) -> str:
        row = self._row
        is_wanted = self._is_followed or row.removable_ms is None or clock.now_ms() < row.removable_ms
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
            # The other copies need only the management API.
            logger.info("Could not count the messages in %s: %s", self._row.queue, error.detail)
            return None

    def _lock(self) -> AbstractContextManager[object]:
        return lock_idle_queue(self._broker, self._row.vhost, self._row.queue, LEASE_MS)

    def _audit(self, verb: str) -> AbstractContextManager[AuditedAction]:
        return audit_policy_copy(verb, self._broker, self._copy)

    def _save(self, **values: object) -> None:
        if changes := {name: value for name, value in values.items() if getattr(self._row, name) != value}:
            PolicyCopy.objects.filter(pk=self._row.pk).update(**changes)
            vars(self._row).update(changes)
