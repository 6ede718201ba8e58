"""Checks that a publish reaches only the queues that the member may change."""

from collections.abc import Collection, Iterable

from brokers.messages.sending.loop.target_gate import fetch_routes
from brokers.messages.sending.routing.team_reach import TeamReach
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.rights import Permission, Rights


def fetch_team_reach(broker: Broker, vhost: str, team_ids: Collection[int] | None) -> TeamReach | None:
    """Return None if there is no limit. Raises BrokerError."""
    return None if team_ids is None else TeamReach(broker.pk, vhost, fetch_routes(broker, vhost).topology, team_ids)


def require_own_receivers(
    rights: Rights, broker: Broker, vhost: str, exchange: str, messages: Iterable[RawMessage], key: str | None = None
) -> None:
    """If `key` is given, it replaces each message's routing key. Raises ActionRefusedError and BrokerError."""
    reach = fetch_team_reach(broker, vhost, rights.get_team_limit(Permission.REPLAY, broker.pk, vhost))
    if reach is None:
        return
    for message in messages:
        routing_key = message.routing_key if key is None else key.encode()
        if obstacle := reach.find_obstacle(exchange.encode(), routing_key, message.properties):
            raise ActionRefusedError(obstacle)
