"""Where a piece of advice is acted on. A fix is a form that is filled in: it checks rights, previews and asks."""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.parse import urlencode

from django.urls import reverse

from brokers.rabbitmq.dead_letter_problems import Code
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.queue_policy import queue_policy
from brokers.topology.reading import Topology
from dashboard.queries.queues.addresses import queue_url


def _limit_is_safe(topology: Topology, queue: str) -> bool:
    """An overflow argument may go before the policy, and a full queue would lose what comes back from a retry."""
    return "x-overflow" not in topology.queues[queue].declared and topology.dead_lettering[queue].exchange is None


def fixes(broker_id: int, vhost: str, topology: Topology, advised: AdviceItem) -> Iterator[tuple[str, str]]:
    """Yield links as (text, address), the fix first."""

    def page(view: str, /, *args: str, **query: object) -> str:
        return f"{reverse(f'pages:{view}', args=[broker_id, *args])}?{urlencode({'vhost': vhost, **query}, doseq=True)}"

    queue, fault, back = next(iter(advised.queues), ""), advised.fault, page("topology")
    match advised.advice:
        case Advice.LOST if fault and fault.code is Code.NO_EXCHANGE:
            address = page("operation", "exchange.declare", name=fault.exchange, type="topic", back=back)
            yield "Declare the exchange", address
        case Advice.LOST if fault and fault.code is Code.NO_ROUTE and fault.exchange:
            address = page("operation", "binding.add", source=fault.exchange, routing_key=fault.key, back=back)
            yield "Bind a queue", address
        case Advice.ENDLESS:
            yield "Limit the retries", page("retry", queue=queue)
        case Advice.IDLE_POLICY | Advice.MIRRORED:
            yield "Edit the policy", page("policy_edit", policy=advised.name)
        case Advice.UNBOUNDED if _limit_is_safe(topology, queue):
            limit = {"max-length": int(advised.figure) * 2, "overflow": "reject-publish"}
            policy = queue_policy(topology, queue, "limit", limit)
            keys = policy.pop("definition")
            values = [value if isinstance(value, str) else json.dumps(value) for value in keys.values()]
            yield "Set a length limit", page("policy_edit", **policy, key=list(keys), value=values)
        case Advice.DROPPED | Advice.UNLIMITED_PREFETCH:
            yield "View client", page("broker_connections", client=advised.name)
        case Advice.CONNECTION_CHURN:
            yield "View connections", reverse("pages:broker_connections", args=[broker_id])
    if queue:
        yield "View queue", queue_url(broker_id, vhost, queue)
