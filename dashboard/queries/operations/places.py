"""The vhosts in which an operation is allowed, and the pages that it leads to."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from django.urls import reverse

from brokers.rabbitmq.operations.operation import Operation
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights
from dashboard.queries.queues.addresses import exchange_url, queue_url

_LISTS: Final = {
    "queue": "broker_queues",
    "exchange": "broker_exchanges",
    "connection": "broker_connections",
    "policy": "policies",
    "operator_policy": "policies",
    "shovel": "broker_shovels",
    "federation_link": "broker_shovels",
    "federation_upstream": "broker_shovels",
}
_REMOVALS: Final = frozenset(
    {"queue.delete", "exchange.delete", "connection.close", "policy.delete", "operator_policy.delete"}
)


def vhosts_of(rights: Rights, broker_id: int, operation: Operation) -> list[str]:
    """Return the vhosts in which a user may run an operation."""
    vhosts = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.VHOST, gone_ms=None)
    names = vhosts.order_by("name").values_list("name", flat=True)
    return [name for name in names if may(rights, operation, broker_id, name)]


def page_of(broker_id: int, operation: Operation, values: Mapping[str, Any]) -> str:
    """Return the page of an operation's object, or the list of such objects if `values` names none."""
    vhost, name = values.get("vhost", ""), values.get("name", "")
    match operation.kind:
        case "queue" | "replica" if name:
            return queue_url(broker_id, vhost, name)
        case "exchange" | "super_stream" if name:
            return exchange_url(broker_id, vhost, name)
        case "binding" if values.get("destination"):
            url_of = exchange_url if values.get("destination_type") == "exchange" else queue_url
            return url_of(broker_id, vhost, values["destination"])
        case "binding" if values.get("source"):
            return exchange_url(broker_id, vhost, values["source"])
        case "feature_flag" | "node" | "leader":
            return reverse("pages:cluster", args=[broker_id])
        case kind:
            query = {"vhost": vhost} if vhost and kind in _LISTS else None
            return reverse(f"pages:{_LISTS.get(kind, 'broker')}", args=[broker_id], query=query)


def page_after(broker_id: int, operation: Operation, values: Mapping[str, Any], origin: str) -> str:
    """Return where to go after an operation that was started on the page `origin`, which may be "".

    The user stays there, except that a new queue or exchange opens its page, and a deleted object's page is left for
    its list.
    """
    if operation.name in _REMOVALS:
        names = parse_qs(urlsplit(origin).query).get("name")
        if not origin or names == [values.get("name")]:
            return page_of(broker_id, operation, {"vhost": values.get("vhost", "")})
    if operation.name in {"queue.declare", "exchange.declare"} or not origin:
        return page_of(broker_id, operation, values)
    return origin
