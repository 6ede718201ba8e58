"""Audited changes to how Warren follows dead-letter queues. They require the administrator role on all brokers."""

from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from django.db import transaction

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun, format_message_count
from brokers.jobs.models import Job
from brokers.jobs.services import BusyError
from brokers.messages.follow.collecting.schedule import start_collecting
from brokers.messages.follow.safety import DELIVERY_COUNT_RISK, NO_OBSTACLE, ReasonCode
from brokers.messages.followed.collected import get_collected_queues, is_collected, load_collected_counts
from brokers.messages.followed.give_way import suspend_collecting
from brokers.messages.followed.models import AutoScanRule, CollectedQueue, FollowMode
from brokers.messages.store.space import count_messages_by_queue
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Permission, Role
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.limit_policy import apply_limit_policy
from dashboard.messages.actions.put_back import start_put_back
from dashboard.messages.queries.auto_scan_preview import (
    MAX_QUEUES,
    QueueKey,
    QueuePreview,
    list_matching_queues,
    preview_queues,
)

# Hundreds of policies take longer than a reverse proxy waits.
SET_UP_WITHIN_S = 35.0


@dataclass(frozen=True, slots=True)
class RuleChange:
    """What saving a rule did: the queues that it checked, and those that are no longer collected."""

    checked: list[QueuePreview]
    stopped: list[QueueKey]


@dataclass(frozen=True, slots=True)
class RulePreview:
    """`unchecked` is the number of further queues that match."""

    queues: list[QueuePreview]
    unchecked: int


def load_rule(broker: Broker, vhost: str, selection: NameSelection) -> AutoScanRule:
    """Return the rule with these patterns, in any order, or a new unsaved one. An empty pattern matches everything."""
    if any(len(pattern) > 255 for pattern in selection.include):
        raise ActionRefusedError("A queue pattern can have at most 255 characters.")
    include = () if selection.include == ("*",) else tuple(sorted(selection.include))
    rule = AutoScanRule(broker=broker, vhost=vhost or "*")
    rule.selection = NameSelection(include, () if selection.only_name else tuple(sorted(selection.exclude)))
    rule = _find_same_rule(rule) or rule
    if rule.only_queue and is_collected(broker.pk, *rule.only_queue):
        # A caller that names no mode must not stop collecting.
        rule.mode = FollowMode.COLLECT
    return rule


def _find_same_rule(rule: AutoScanRule) -> AutoScanRule | None:
    # SQLite compares JSON as text, and a backup from PostgreSQL has the keys in another order.
    others = AutoScanRule.objects.filter(broker=rule.broker_id, vhost=rule.vhost)
    return next((other for other in others if other.selection == rule.selection), None)


def preview_rule(actor: Actor, rule: AutoScanRule) -> RulePreview:
    """Check the matching queues, assuming that policies and raised delivery counts will be allowed.

    A pattern leaves out the queues that have their own rule. Raises RefusedError and ActionRefusedError.
    """
    require_role(actor.rights, Role.ADMINISTRATOR)
    broker = rule.broker
    decided = {other.only_queue for other in broker.auto_scan_rules.all()} - {rule.only_queue}
    collected = set(get_collected_queues().filter(broker=broker).values_list("vhost", "queue"))
    keys = sorted(set(list_matching_queues(rule)) - decided, key=lambda key: (key in collected, key))
    with convert_broker_errors(actor.rights, broker):
        queues = preview_queues(broker, keys[:MAX_QUEUES], allow_policy=True, may_raise_counts=True)
    return RulePreview(queues, len(keys) - len(queues))


def list_queues_to_stop(rule: AutoScanRule) -> dict[QueueKey, int]:
    """Return the queues that are collected unless this rule says otherwise, with their numbers of messages."""
    own = set(rule.collected.values_list("vhost", "queue")) if rule.pk else set()
    counts = load_collected_counts(rule.broker)
    return {key: counts[key] for key in sorted(counts) if key in own or key == rule.only_queue}


def list_excluded_but_collected(rule: AutoScanRule) -> list[str]:
    """Return the names of the queues that this rule excludes, and that another rule goes on collecting."""
    unlimited = AutoScanRule(vhost=rule.vhost)
    unlimited.selection = NameSelection(rule.selection.include)
    collected = get_collected_queues().filter(broker=rule.broker).order_by("queue").values_list("vhost", "queue")
    return [key[1] for key in collected if unlimited.matches(*key) and not rule.matches(*key)]


def save_rule(
    actor: Actor,
    rule: AutoScanRule,
    queues: Collection[QueueKey] = (),
    *,
    allow_policy: bool = False,
    accepted: Collection[QueueKey] = (),
) -> RuleChange:
    """Save a rule from `load_rule`, after checking `queues` on the broker.

    Only these queues get a policy, and only they start to be collected. One with another reader stays stopped unless it
    is `accepted`. Raises RefusedError and ActionRefusedError.
    """
    collects = rule.mode == FollowMode.COLLECT
    options = {"mode": rule.mode, "raise_delivery_counts": rule.raise_delivery_counts}
    with _audit(actor, "auto_scan_rule.add", rule, **options) as done:
        checked = _check_queues(actor, rule, set(queues), allow_policy=allow_policy)
        stopped = [] if collects else _stop_collecting(actor, rule)
        with transaction.atomic():
            # Two requests must not add the same rule. A unique index can't hold a long list of patterns.
            Broker.objects.select_for_update(no_key=True).get(pk=rule.broker_id)
            same = _find_same_rule(rule)
            saved = same or AutoScanRule(broker=rule.broker, vhost=rule.vhost, stored_selection=rule.stored_selection)
            saved.mode = rule.mode
            saved.raise_delivery_counts = rule.raise_delivery_counts
            saved.save()
        rule.pk = saved.pk
        done.detail = "Replaced the rule with the same patterns." if same else "Added the rule."
        if rule.raise_delivery_counts:
            done.detail += f" Accepted this risk: {DELIVERY_COUNT_RISK}"
    _set_up_queues(actor, saved, checked, accepted)
    if collects:
        start_collecting(rule.broker_id)
    return RuleChange(checked, stopped)


def delete_rule(actor: Actor, rule: AutoScanRule) -> list[QueueKey]:
    """Delete a rule, and return the queues that are no longer collected. Messages and scans stay."""
    broker = rule.broker
    with _audit(actor, "auto_scan_rule.delete", rule):
        stopped = _stop_collecting(actor, rule)
        AutoScanRule.objects.filter(pk=rule.pk).delete()
        rules = list(broker.auto_scan_rules.all())
        rows = broker.auto_scan_queues.all()
        # Without its queue's row, a scan that is queued or reading stops.
        uncovered = [row.pk for row in rows if not any(other.matches(row.vhost, row.queue) for other in rules)]
        rows.filter(pk__in=uncovered).delete()
    return stopped


def _check_queues(actor: Actor, rule: AutoScanRule, keys: set[QueueKey], *, allow_policy: bool) -> list[QueuePreview]:
    for vhost, name in sorted(keys):
        if not rule.matches(vhost, name):
            raise ActionRefusedError(f"{name} in {vhost} doesn’t match the rule. Nothing was changed.")
    with convert_broker_errors(actor.rights, rule.broker):
        checked = preview_queues(
            rule.broker, keys, allow_policy=allow_policy, may_raise_counts=rule.raise_delivery_counts
        )
    for queue in checked if rule.mode == FollowMode.COLLECT else ():
        if obstacle := queue.collect.obstacle:
            remedy = obstacle.remedy
            if obstacle.reason_code == ReasonCode.NEEDS_POLICY:
                remedy = "Select “Remove the delivery limit”, or pass allow_policy in the API."
            raise ActionRefusedError(
                f"{queue.name} can’t be followed this way. {obstacle.reason} {remedy} Nothing was changed."
            )
    return checked


def _set_up_queues(
    actor: Actor, rule: AutoScanRule, queues: list[QueuePreview], accepted: Collection[QueueKey]
) -> None:
    collected = set(rule.collected.filter(reason="").values_list("vhost", "queue"))
    end = clock.monotonic() + SET_UP_WITHIN_S
    for number, queue in enumerate(queues):
        progress = f"Saved the rule, and set up {number:,} of {format_count_with_noun(len(queues), 'queue')}."
        if clock.monotonic() > end:
            raise ActionRefusedError(f"{progress} Confirm again to continue.")
        if queue.key in collected and not queue.collect.sets_policy and not queue.other_reader:
            continue
        try:
            if rule.mode == FollowMode.COLLECT:
                _confirm_collecting(actor, rule, queue, is_accepted=queue.key in accepted)
            else:
                _prepare_scans(actor, rule, queue)
        except ActionRefusedError as error:
            raise ActionRefusedError(f"{progress} {queue.name}: {error}") from error


def _confirm_collecting(actor: Actor, rule: AutoScanRule, queue: QueuePreview, *, is_accepted: bool) -> None:
    broker = rule.broker
    place = {"broker": broker, "vhost": queue.vhost, "queue": queue.name}
    with _audit_queue(actor, "collecting.start", broker, queue.key, Permission.PEEK) as done:
        if queue.collect.sets_policy:
            apply_limit_policy(actor, broker, *queue.key, NO_CONSENT)
        due_now = {"attempted_ms": 0, "interruptions": 0, **NO_OBSTACLE._asdict()}
        readers = queue.readers.build_row_values(is_accepted=is_accepted) if queue.readers else {}
        values = {"rule": rule, "limits": queue.limits, **due_now, **readers}
        initial = {**values, "ttl_ms": queue.ttl_ms, "confirmed_ms": clock.now_ms()}
        with transaction.atomic():
            CollectedQueue.objects.update_or_create(values, initial, **place)
            broker.auto_scan_queues.filter(**place).delete()
        done.detail = f"Confirmed, with {format_message_count(queue.ready)} in the queue."
        if queue.other_reader:
            done.detail += f" {'Accepted' if is_accepted else 'Stopped for'} another reader: {queue.other_reader}"


def _prepare_scans(actor: Actor, rule: AutoScanRule, queue: QueuePreview) -> None:
    """Save the verdict, so that pages show it before the first attempt."""
    if queue.scan.sets_policy:
        apply_limit_policy(actor, rule.broker, *queue.key, NO_CONSENT)
    obstacle = queue.scan.obstacle or NO_OBSTACLE
    values = {"attempted_ms": 0, "fingerprint": "", "has_qualified": not obstacle.reason, **obstacle._asdict()}
    rule.broker.auto_scan_queues.update_or_create(defaults=values, vhost=queue.vhost, queue=queue.name)


def _stop_collecting(actor: Actor, rule: AutoScanRule) -> list[QueueKey]:
    counts = list_queues_to_stop(rule)
    for (vhost, name), count in counts.items():
        with _audit_queue(actor, "collecting.stop", rule.broker, (vhost, name), None) as done:
            suspend_collecting(rule.broker_id, vhost, name)
            CollectedQueue.objects.filter(broker=rule.broker, vhost=vhost, queue=name).delete()
            done.detail = f"Stopped, with {format_message_count(count)} in the archive."
    return list(counts)


def _audit(actor: Actor, action: str, rule: AutoScanRule, **options: object) -> AbstractContextManager[AuditedAction]:
    selection = {name: value for name, value in rule.selection.to_fields("queue").items() if value}
    intent = {"broker": rule.broker.name, "vhost": rule.vhost, **(selection or {"queue": "*"}), **options}
    return act(actor, action, needs=Role.ADMINISTRATOR, subject=rule.broker.name, intent=intent)


def _audit_queue(
    actor: Actor, action: str, broker: Broker, key: QueueKey, permission: Permission | None
) -> AbstractContextManager[AuditedAction]:
    vhost, name = key
    return act(actor, action, needs=Role.ADMINISTRATOR, permission=permission, broker=broker, vhost=vhost, subject=name)


@dataclass(slots=True)
class PutBackResult:
    jobs: list[Job] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


def put_back_queues(actor: Actor, broker: Broker, keys: Iterable[QueueKey]) -> PutBackResult:
    """Start a Put back job for each queue that has archived messages. One queue's refusal doesn't stop the others."""
    result = PutBackResult()
    counts = count_messages_by_queue(broker.pk)
    for vhost, name in filter(counts.get, keys):
        try:
            result.jobs.append(start_put_back(actor, broker, vhost, name))
        except (ActionRefusedError, BusyError) as error:
            result.errors.append(f"The messages of {name} stay in the archive. {error}")
    return result
