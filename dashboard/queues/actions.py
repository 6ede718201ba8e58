"""Marks queues that are meant to keep only their newest messages. Messages that they drop aren't reported as lost."""

from __future__ import annotations

from brokers import clock
from brokers.health.analysis import clear_analysis_cache
from brokers.health.models import NewestOnly
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role


def set_message_drops_expected(actor: Actor, broker: Broker, vhost: str, name: str, *, newest_only: bool) -> None:
    """Record whether a queue intentionally keeps only its newest messages.

    The queue itself is not changed. Raises RefusedError, and Http404 if the user can't see the vhost.
    """
    action = "queue.newest_only" if newest_only else "queue.all_matter"
    with act(actor, action, needs=Role.OPERATOR, broker=broker, vhost=vhost, subject=name) as done:
        rows = NewestOnly.objects.filter(broker=broker, vhost=vhost, name=name)
        if not newest_only:
            rows.delete()
            done.detail = "Dropped messages count as lost again."
        else:
            defaults = {"who": actor.who[:150], "at_ms": clock.now_ms()}
            NewestOnly.objects.get_or_create(broker=broker, vhost=vhost, name=name, defaults=defaults)
            done.detail = "Dropped messages no longer count as lost."
        clear_analysis_cache(broker.pk)
