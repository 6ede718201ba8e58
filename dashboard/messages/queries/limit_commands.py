"""Builds one command per vhost that removes the delivery limit of all its dead-letter queues, from the last poll."""

from collections import defaultdict
from typing import Final

import msgspec

from brokers.core import clock
from brokers.messages.reading.delivery_limit.permanent_policy import (
    build_operator_policy,
    find_conflict,
    find_reason_to_keep_limit,
    format_command,
)
from brokers.messages.reading.queues.planning import compute_delivery_limit
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.details import VhostDetail, decode_queue_detail
from brokers.registry.models import Broker
from brokers.registry.selection import is_dead_letter_detail
from brokers.status.broker_facts import BrokerFacts, load_broker_facts

_NAME: Final = "no-delivery-limit"


def build_limit_commands(broker: Broker) -> str | None:
    """Return a line for each vhost whose followed queues need the policy, or None before the first complete poll."""
    snapshot = get_latest_snapshot(broker.pk)
    rows = broker.objects_seen.filter(kind=Kind.VHOST, gone_ms=None).values_list("name", "detail")
    vhosts = {name: msgspec.json.decode(bytes(detail) or b"{}", type=VhostDetail) for name, detail in rows}
    if snapshot is None or all(detail.readable is None for detail in vhosts.values()):
        return None
    version = load_broker_facts(BrokerFacts, broker, clock.now_ms()).version
    rules = list(broker.auto_scan_rules.all())
    table = snapshot.table(Kind.QUEUE)
    names = defaultdict(list)
    for queue, consumers in zip(table.objects, table.get_metric_values("consumers"), strict=True):
        if not is_dead_letter_detail(queue.detail) or queue.vhost not in vhosts:
            continue
        detail = decode_queue_detail(queue.detail)
        is_followed = any(rule.matches(queue.vhost, queue.name) for rule in rules)
        record = Queue(vhost=queue.vhost, name=queue.name, type=detail.type, arguments=detail.arguments)
        if is_followed and not consumers > 0 and _needs_policy(record, vhosts[queue.vhost], version):
            names[queue.vhost].append(queue.name)
    policies = [_build_policy(vhost, vhosts[vhost], sorted(names[vhost]), version) for vhost in sorted(names)]
    return "\n".join(format_command(policy, operator=True) for policy in policies)


def _build_policy(vhost: str, detail: VhostDetail, queues: list[str], version: str) -> Policy:
    """The command replaces an earlier policy, so it keeps the queues that rely on that one."""
    policy = build_operator_policy(vhost, _NAME, queues, version)
    earlier = [one.pattern for one in detail.operator_policies or () if one.name == _NAME]
    return msgspec.structs.replace(policy, pattern="|".join([*earlier, policy.pattern]))


def _needs_policy(queue: Queue, vhost: VhostDetail, version: str) -> bool:
    policies = VhostPolicies(vhost.policies or (), vhost.operator_policies or (), version)
    regular = policies.find_policy(queue)
    if find_reason_to_keep_limit(queue, policies, regular) or find_conflict(queue, policies, regular):
        return False
    settings = policies.apply_to_queue(queue).effective_policy or {}
    return compute_delivery_limit(version, queue.declared_arguments, settings) is not None
