"""Builds links to prefilled forms that apply a configuration recommendation."""

import json
from collections.abc import Iterator
from urllib.parse import urlencode

from django.urls import reverse

from brokers.rabbitmq.dead_letters.problems import Code
from brokers.rabbitmq.policies.derived import PolicyConflictError
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.queue_policy import build_queue_policy
from brokers.topology.reading import Topology


def _can_limit_queue_length_safely(topology: Topology, queue: str) -> bool:
    """Return whether a policy that rejects new messages when the queue is full would lose none.

    An `x-overflow` argument would override the policy. With a dead-letter exchange, messages that return from a retry
    queue could be rejected and lost.
    """
    return (
        "x-overflow" not in topology.queues[queue].declared_arguments
        and topology.dead_letter_settings_by_queue[queue].exchange is None
    )


def build_fix_links(broker_id: int, vhost: str, topology: Topology, advised: AdviceItem) -> Iterator[tuple[str, str]]:
    """Yield the label and URL of each way to apply a recommendation. A label with an ellipsis opens a dialog."""

    def build_page_url(view: str, /, *args: str, **query: object) -> str:
        return f"{reverse(f'pages:{view}', args=[broker_id, *args])}?{urlencode({'vhost': vhost, **query}, doseq=True)}"

    queue, fault, back = next(iter(advised.queues), ""), advised.fault, build_page_url("broker_recommendations")
    match advised.advice:
        case Advice.LOST if fault and fault.code is Code.NO_EXCHANGE:
            address = build_page_url("operation", "exchange.declare", name=fault.exchange, type="topic", back=back)
            yield "Declare the exchange…", address
        case Advice.LOST if fault and fault.code is Code.NO_ROUTE and fault.exchange:
            address = build_page_url(
                "operation", "binding.add", source=fault.exchange, routing_key=fault.key, back=back
            )
            yield "Bind a queue…", address
        case Advice.ENDLESS:
            yield "Limit the retries", build_page_url("retry", queue=queue)
        case Advice.IDLE_POLICY | Advice.MIRRORED:
            yield "Edit the policy…", build_page_url("policy_edit", policy=advised.name)
        case Advice.UNBOUNDED if _can_limit_queue_length_safely(topology, queue):
            limit = {"max-length": int(advised.figure) * 2, "overflow": "reject-publish"}
            try:
                policy = build_queue_policy(topology, queue, "limit", limit)
            except PolicyConflictError:
                # The queue's policy has its own overflow behavior, so prefill only the current settings.
                yield "Set a length limit…", build_page_url("policy_edit", queue=queue)
                return
            keys = policy.pop("definition")
            values = [value if isinstance(value, str) else json.dumps(value) for value in keys.values()]
            yield "Set a length limit…", build_page_url("policy_edit", **policy, key=list(keys), value=values)
        case Advice.CONNECTION_CHURN:
            yield "View connections", reverse("pages:broker_connections", args=[broker_id])
