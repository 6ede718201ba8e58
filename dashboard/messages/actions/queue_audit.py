"""Authorizes and audits an action that requires a permission on one queue."""

from collections.abc import Mapping
from contextlib import AbstractContextManager

from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, AuditedAction, act
from dashboard.accounts.rights import Permission, QueueName


def act_on_queue(
    actor: Actor,
    action: str,
    permission: Permission | None,
    broker: Broker | None,
    vhost: str,
    queue: QueueName,
    intent: Mapping[str, object] | None = None,
    subject: str = "",
) -> AbstractContextManager[AuditedAction]:
    """See `act`. Raises RefusedError."""
    return act(
        actor,
        action,
        needs=None,
        permission=permission,
        broker=broker,
        vhost=vhost,
        queues=[queue],
        subject=subject,
        intent=intent,
    )
