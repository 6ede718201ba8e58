"""Where operations can be done, and which page shows what they did."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.urls import reverse

from brokers.rabbitmq.operations.operation import Operation
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights
from dashboard.queries.queues.addresses import exchange_url, queue_url, queues_url


def vhosts_of(rights: Rights, broker_id: int, operation: Operation) -> list[str]:
    """Return the vhosts in which a person may do an operation."""
    vhosts = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.VHOST, gone_ms=None)
    names = vhosts.order_by("name").values_list("name", flat=True)
    return [name for name in names if may(rights, operation, broker_id, name)]


def page_of(broker_id: int, operation: Operation, values: Mapping[str, Any], *, done: bool) -> str:
    """Return the page of what an operation is about; once it is deleted, that of what is left."""
    vhost, name = values.get("vhost", ""), values.get("name", "")
    exists = name and not (done and operation.deletes and operation.undo)
    match operation.kind:
        case "queue":
            return queue_url(broker_id, vhost, name) if exists else queues_url(broker_id, vhost=vhost)
        case "exchange" if exists:
            return exchange_url(broker_id, vhost, name)
        case "exchange":
            return reverse("pages:broker_exchanges", args=[broker_id])
        case "binding" if values.get("source"):
            return exchange_url(broker_id, vhost, values["source"])
        case "binding":
            return queue_url(broker_id, vhost, values.get("destination", ""))
        case "shovel" | "federation_link" | "federation_upstream":
            return reverse("pages:broker_shovels", args=[broker_id])
        case "replica" if name:
            return queue_url(broker_id, vhost, name)
        case "feature_flag" | "node" | "leader":
            return reverse("pages:cluster", args=[broker_id])
        case _:
            return reverse("pages:broker", args=[broker_id])
