"""Audited changes to the rules for automatic scans. They require the administrator role on all brokers."""

from __future__ import annotations

from contextlib import AbstractContextManager

from brokers.auto_scans.models import AutoScanRule
from brokers.auto_scans.safety import DELIVERY_COUNT_RISK
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, AuditedAction, act
from dashboard.accounts.rights import Role


def add_rule(actor: Actor, broker: Broker, vhost: str, queue: str, *, raise_delivery_counts: bool) -> AutoScanRule:
    """Enable automatic scans for the matching dead-letter queues. An empty pattern matches everything."""
    vhost, queue = vhost or "*", queue or "*"
    options = {"raise_delivery_counts": raise_delivery_counts}
    with _audit(actor, "auto_scan_rule.add", broker, vhost, queue, **options) as done:
        rule, is_new = AutoScanRule.objects.update_or_create(options, broker=broker, vhost=vhost, queue=queue)
        done.detail = "Added the rule." if is_new else "Replaced the rule with the same patterns."
        if raise_delivery_counts:
            done.detail += f" Accepted this risk: {DELIVERY_COUNT_RISK}"
    return rule


def delete_rule(actor: Actor, rule: AutoScanRule) -> None:
    """Delete a rule. Stored scans stay until they expire."""
    broker = rule.broker
    with _audit(actor, "auto_scan_rule.delete", broker, rule.vhost, rule.queue):
        AutoScanRule.objects.filter(pk=rule.pk).delete()
        rules, rows = list(broker.auto_scan_rules.all()), broker.auto_scan_queues.all()
        # Without its queue's row, a scan that is queued or reading stops.
        uncovered = [row.pk for row in rows if not any(other.matches(row.vhost, row.queue) for other in rules)]
        rows.filter(pk__in=uncovered).delete()


def _audit(
    actor: Actor, action: str, broker: Broker, vhost: str, queue: str, **options: bool
) -> AbstractContextManager[AuditedAction]:
    intent = {"broker": broker.name, "vhost": vhost, "queue": queue, **options}
    return act(actor, action, needs=Role.ADMINISTRATOR, subject=broker.name, intent=intent)
