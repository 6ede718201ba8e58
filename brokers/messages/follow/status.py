"""Reports how queues are followed, without querying a broker."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

from brokers.messages.follow.safety import Obstacle, ReasonCode
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import AutoScanQueue, AutoScanRule, CollectedQueue, FollowMode
from brokers.registry.models import Broker

PAUSED: Final = Obstacle("Polling is paused for this broker.", "Resume polling.")


@dataclass(frozen=True, slots=True)
class AutoScanStatus:
    """A queue is `disabled` if no rule covers it, and `blocked` if there is a `reason` not to scan or collect it.

    It is `pending` until Warren has checked it on the broker.
    """

    state: Literal["enabled", "disabled", "blocked", "pending"]
    reason: str = ""
    remedy: str = ""
    reason_code: str = ""
    is_collected: bool = False
    # The rule that would collect the queue, if an administrator confirmed it.
    unconfirmed_rule: AutoScanRule | None = None
    has_other_reader: bool = False

    @property
    def needs_policy(self) -> bool:
        return self.reason_code == ReasonCode.NEEDS_POLICY


def get_auto_scan_status(broker: Broker, vhost: str, queue: str) -> AutoScanStatus:
    """Return a dead-letter queue's status, in at most three queries."""
    rules = [rule for rule in broker.auto_scan_rules.all() if rule.matches(vhost, queue)]
    if not rules:
        return AutoScanStatus("disabled")
    place = {"broker": broker, "vhost": vhost, "queue": queue}
    collected = get_collected_queues().filter(**place).first()
    row = collected or AutoScanQueue.objects.filter(**place).first() or AutoScanQueue(**place)
    return describe_covered_queue(broker, row, rules)


def describe_covered_queue(
    broker: Broker, row: AutoScanQueue | CollectedQueue, rules: Iterable[AutoScanRule]
) -> AutoScanStatus:
    obstacle = PAUSED if broker.paused else Obstacle(row.reason, row.remedy, row.reason and row.reason_code)
    is_collected = isinstance(row, CollectedQueue)
    can_confirm = not is_collected and row.reason_code not in {ReasonCode.UNCOLLECTABLE, ReasonCode.CONSUMERS}
    unconfirmed_rule = find_collecting_rule(rules, row.vhost, row.queue) if can_confirm else None
    if isinstance(row, AutoScanQueue) and not row.has_qualified and not obstacle.reason:
        return AutoScanStatus("pending", unconfirmed_rule=unconfirmed_rule)
    if isinstance(row, CollectedQueue) and row.other_reader:
        return AutoScanStatus("blocked", *obstacle, is_collected=True, has_other_reader=True)
    return AutoScanStatus("blocked" if obstacle.reason else "enabled", *obstacle, is_collected, unconfirmed_rule)


def find_collecting_rule(rules: Iterable[AutoScanRule], vhost: str, queue: str) -> AutoScanRule | None:
    """Return a rule that asks to collect the queue. A rule for that queue alone overrides all patterns."""
    matching = [rule for rule in rules if rule.matches(vhost, queue)]
    deciding = [rule for rule in matching if rule.only_queue] or matching
    return next((rule for rule in deciding if rule.mode == FollowMode.COLLECT), None)
