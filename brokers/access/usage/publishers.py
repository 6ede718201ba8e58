"""Finds the exchanges that each client publishes to, for the topology diagram."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core import clock
from brokers.core.nul_characters import replace_nul_characters
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.topology.clients import Client

_RECENT_MS: Final = 15 * 60_000


def resolve_unknown_exchanges(broker_id: int, vhost: str, clients: Iterable[Client]) -> list[Client]:
    """Fill in the exchanges that each client publishes to, if the management API didn't report them.

    The exchanges are taken from the activity that Warren recorded in the last 15 minutes. If a client used several
    exchanges, its current publish rate is divided among them in proportion to the recorded rates.
    """
    rows = Observation.objects.filter(
        broker_id=broker_id,
        operation=UsageOperation.PUBLISH,
        last_ms__gte=clock.now_ms() - _RECENT_MS,
        vhost=replace_nul_characters(vhost),
    )
    rates: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for user, label, name, rate in rows.values_list("user", "client", "name", "rate"):
        # The topology names a client after its user if its connection has no name.
        rates[label or normalize_client_name(user)]["" if name == "amq.default" else name] += rate
    named = []
    for client in clients:
        seen = rates.get(normalize_client_name(client.name))
        if not seen or None not in client.publishes:
            named.append(client)
            continue
        publishes = dict(client.publishes)
        unknown_rate, total = publishes.pop(None), sum(seen.values()) or 1
        for exchange, rate in seen.items():
            publishes[exchange] = publishes.get(exchange, 0) + unknown_rate * rate / total
        named.append(replace(client, publishes=publishes))
    return named
