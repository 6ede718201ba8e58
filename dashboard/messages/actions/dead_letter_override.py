"""Overrides the automatic detection of dead-letter queues."""

from brokers.polling.definitions.dead_letter_overrides import set_override
from brokers.registry.models import Broker
from brokers.status.summary import clear_summary_cache
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role

_RESULTS = {
    True: "Marked as a dead-letter queue.",
    False: "Marked as an ordinary queue.",
    None: "Automatic detection is enabled again.",
}


def override_dead_letter_queue_detection(
    actor: Actor, broker: Broker, vhost: str, name: str, override: bool | None
) -> str:
    """Return a status message. An `override` of None restores automatic detection. Raises RefusedError."""
    with act(
        actor,
        "queue.dead_letter_override",
        needs=Role.OPERATOR,
        broker=broker,
        vhost=vhost,
        subject=name,
        intent={"is_dead_letter_queue": override},
    ) as done:
        set_override(broker, vhost, name, override)
        clear_summary_cache(broker.pk)
        done.detail = _RESULTS[override]
    return done.detail
