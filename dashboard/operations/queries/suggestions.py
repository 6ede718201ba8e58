"""Autocomplete suggestions for operation forms."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.operations.operation import Operation
from brokers.registry.models import BrokerObject

# Browsers get slow with longer datalists. Any other name can still be typed.
_LIMIT: Final = 1000


def suggest_form_field_values(
    broker_id: int, operation: Operation, texts: Mapping[str, str], *, skip: Collection[str]
) -> dict[str, Sequence[str]]:
    """Return autocomplete suggestions by field name. The caller must check that the user has access to the vhost."""
    if operation.name == "exchange.declare":
        return {"type": ("direct", "fanout", "topic", "headers")}
    if operation.kind != "binding" or not texts.get("vhost"):
        return {}
    objects = BrokerObject.objects.filter(broker_id=broker_id, vhost=texts["vhost"], gone_ms=None).exclude(name="")
    kinds = {
        "source": Kind.EXCHANGE,
        "destination": Kind.EXCHANGE if texts.get("destination_type") == "exchange" else Kind.QUEUE,
    }
    return {
        field: sorted(
            objects.filter(kind=kind).order_by("name").values_list("name", flat=True)[:_LIMIT],
            key=lambda name: name.startswith("amq."),
        )
        for field, kind in kinds.items()
        if field not in skip
    }
