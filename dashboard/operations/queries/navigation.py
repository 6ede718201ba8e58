"""Helpers for operation forms: the vhosts that a user may choose, and the URL to redirect to."""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from django.urls import reverse

from brokers.core.text.queue_links import build_exchange_url, build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.operations.operation import Operation
from brokers.registry.models import BrokerObject
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights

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


def list_allowed_vhosts(rights: Rights, broker_id: int, operation: Operation) -> list[str]:
    """Return the vhosts in which a user may run an operation."""
    vhosts = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.VHOST, gone_ms=None)
    names = vhosts.order_by("name").values_list("name", flat=True)
    return [name for name in names if can_run_operation(rights, operation, broker_id, name)]


def get_operation_target_url(broker_id: int, operation: Operation, values: Mapping[str, Any]) -> str:
    """Return the URL of the object that an operation acts on, or of the list of its kind if `values` names none."""
    vhost, name = values.get("vhost", ""), values.get("name", "")
    match operation.kind:
        case "queue" | "replica" if name:
            return build_queue_url(broker_id, vhost, name)
        case "exchange" | "super_stream" if name:
            return build_exchange_url(broker_id, vhost, name)
        case "binding" if values.get("destination"):
            url_of = build_exchange_url if values.get("destination_type") == "exchange" else build_queue_url
            return url_of(broker_id, vhost, values["destination"])
        case "binding" if values.get("source"):
            return build_exchange_url(broker_id, vhost, values["source"])
        case "feature_flag" | "node" | "leader":
            return reverse("pages:cluster", args=[broker_id])
        case kind:
            query = {"vhost": vhost} if vhost and kind in _LISTS else None
            return reverse(f"pages:{_LISTS.get(kind, 'broker')}", args=[broker_id], query=query)


def get_success_url(broker_id: int, operation: Operation, values: Mapping[str, Any], origin: str) -> str:
    """Return the URL to redirect to after an operation succeeds.

    This is normally `origin`, the page that the user came from. There are two exceptions:
    - After creating a queue or exchange, the user goes to the new object's page.
    - If `origin` is the page of an object that was just deleted, the user goes to the list page.
    """
    if operation.name in _REMOVALS:
        names = parse_qs(urlsplit(origin).query).get("name")
        if not origin or names == [values.get("name")]:
            return get_operation_target_url(broker_id, operation, {"vhost": values.get("vhost", "")})
    if operation.name in {"queue.declare", "exchange.declare"} or not origin:
        return get_operation_target_url(broker_id, operation, values)
    return origin
