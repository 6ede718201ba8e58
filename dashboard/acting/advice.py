"""Dismissing advice on how a vhost is declared, and showing it again. The broker itself is not changed."""

from __future__ import annotations

from brokers import leases
from brokers.batch_delete import DAY_MS
from brokers.registry.models import Broker
from brokers.topology.models import DismissedAdvice
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role


def dismiss(actor: Actor, broker: Broker, vhost: str, key: str, title: str, reason: str, days: int) -> None:
    """Hide a piece of advice for some days. Takes the role operator on the vhost. Raises RefusedError."""
    intent = {"title": title, "reason": reason, "days": days}
    with act(
        actor, "advice.dismiss", needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=title, intent=intent
    ) as done:
        fields = {
            "title": title,
            "reason": reason,
            "by_whom": actor.who[:150],
            "until_ms": leases.now_ms() + days * DAY_MS,
        }
        DismissedAdvice.objects.update_or_create(broker=broker, vhost=vhost, key=key, defaults=fields)
        done.sentence = f"Dismissed for {days} days."


def show_again(actor: Actor, broker: Broker, vhost: str, key: str) -> None:
    """Show dismissed advice again. Takes the role operator on the vhost. Raises RefusedError."""
    with act(actor, "advice.show_again", needs=Role.OPERATOR, broker=broker, vhost=vhost) as done:
        DismissedAdvice.objects.filter(broker=broker, vhost=vhost, key=key).delete()
        done.sentence = "Advice restored."
