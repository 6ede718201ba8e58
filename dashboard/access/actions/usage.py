"""Enables and disables the listener that records permission usage from a broker's events.

Both actions require the administrator role on the broker.
"""

from brokers.access.usage import settings
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role


def enable_event_listener(actor: Actor, broker: Broker, vhost: str) -> None:
    """Raises ActionRefusedError if the vhost name is invalid, polling is paused, or the queue can't be set up."""
    with act(actor, "usage.enable", needs=Role.ADMINISTRATOR, broker=broker, intent={"vhost": vhost}) as done:
        if not vhost.isprintable() or not 0 < len(vhost.encode()) <= 255:
            raise ActionRefusedError("A vhost name must be 1 to 255 bytes of printable characters.")
        if broker.paused:
            raise ActionRefusedError(f"Polling is paused for {broker.name}. Resume polling first.")
        from brokers.access.usage.listener import declare_listener_queue  # noqa: PLC0415 - the web process rarely needs AMQP

        try:
            declare_listener_queue(broker, vhost, settings.get_or_create_queue_name(broker))
        except BrokerError as error:
            raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
        settings.enable_listener(broker, vhost)
        done.detail = f"Enabled the event listener on {broker.name}."


def disable_event_listener(actor: Actor, broker: Broker) -> None:
    """Stop recording permission usage from a broker's events. The data collected so far is kept."""
    with act(actor, "usage.disable", needs=Role.ADMINISTRATOR, broker=broker) as done:
        settings.disable_listener(broker)
        done.detail = f"Disabled the event listener on {broker.name}."
