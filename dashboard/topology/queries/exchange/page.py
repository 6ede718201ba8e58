"""An exchange's settings, rates and bindings, read from the broker on request."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import build_exchange_url, build_queue_url
from brokers.core.text.wording import format_quantity
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.lookups import get_binding_values
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.read_cache import Entry, ReadCache
from brokers.status.super_streams import SuperStream
from dashboard.accounts.models import AuditEntry
from dashboard.common.queues.definition import format_arguments
from dashboard.core.tiles import Tile
from dashboard.topology.queries.exchange.delayed import (
    DELAYED_TYPE,
    ONE_NODE_ONLY,
    format_delayed_message_count,
    is_single_node,
)

_SHOWN = 300
# RabbitMQ needs 80 µs to list a binding. So an open page costs it less than 1% of a core, however long the list is.
_KEPT_S_PER_BINDING = 0.01


def _get_bindings_lifetime_s(entry: Entry[list[Any]]) -> float:
    return _KEPT_S_PER_BINDING * len(entry.value)


_bindings = ReadCache[list[Any]](fresh_s=_get_bindings_lifetime_s, keep_s=_get_bindings_lifetime_s)


@dataclass(frozen=True, slots=True)
class ExchangeBindingRow:
    """A row in an exchange's binding list, describing the queue or exchange at the other end."""

    name: str
    url: str
    kind: str
    key: str
    arguments: tuple[tuple[str, str], ...]
    unbind_url: str


@dataclass(frozen=True, slots=True)
class ExchangePage:
    """An exchange's page. `problem` is the error message of a failed request. `gone` is true if it doesn't exist."""

    type: str = ""
    features: str = ""
    policy: str = ""
    arguments: tuple[tuple[str, str], ...] = ()
    tiles: tuple[Tile, ...] = ()
    outgoing: tuple[ExchangeBindingRow, ...] = ()
    outgoing_count: int = 0
    incoming: tuple[ExchangeBindingRow, ...] = ()
    incoming_count: int = 0
    problem: str = ""
    gone: bool = False


def fetch_exchange_page(
    broker: Broker, vhost: str, name: str, *, sees_all_vhosts: bool, unattended: bool = False
) -> ExchangePage:
    """Fetch an exchange directly from the broker, so that its page works before the next poll."""
    place = ("exchanges", vhost, name or "amq.default")
    try:
        calls = OperationCalls(get_http_clients(broker).management)
        exchange = calls.fetch_json(*place)
        if exchange is None:
            return ExchangePage(gone=True)
        # The default exchange has an implicit binding for every queue.
        source = _read_outgoing_bindings(broker, calls, place, unattended=unattended) if name else []
        destination = calls.fetch_json(*place, "bindings", "destination") or []
    except DecryptionError as error:
        return ExchangePage(problem=str(error))
    except BrokerError as error:
        return ExchangePage(problem=error.detail if sees_all_vhosts else f"The request to {broker.name} failed.")
    return ExchangePage(
        type=exchange.get("type", ""),
        features=_format_exchange_features(exchange),
        policy=exchange.get("policy") or "",
        arguments=format_arguments(exchange.get("arguments") or {}),
        tiles=(
            _build_rate_tile(exchange, "Publish rate", "publish_in", "Messages in"),
            _build_rate_tile(exchange, "Routing rate", "publish_out", "Messages out"),
            *([Tile("Bindings", formats.format_count(len(source)), detail="To queues and exchanges")] if name else []),
            *_build_delayed_message_tiles(broker, exchange),
        ),
        outgoing=tuple(_build_binding_row(broker.pk, binding, "destination") for binding in source[:_SHOWN]),
        outgoing_count=len(source),
        incoming=tuple(_build_binding_row(broker.pk, binding, "source") for binding in destination[:_SHOWN]),
        incoming_count=len(destination),
    )


def _read_outgoing_bindings(
    broker: Broker, calls: OperationCalls, place: tuple[str, str, str], *, unattended: bool
) -> list[Any]:
    """An automatic refresh reuses a long list, until something is changed through Warren."""
    last_change = AuditEntry.objects.exclude(outcome="").values_list("pk", flat=True).first()
    return _bindings.get(
        broker,
        lambda: calls.fetch_json(*place, "bindings", "source") or [],
        (place, last_change),
        fresh_s=None if unattended else lambda _: -1,
    ).value


def _build_binding_row(broker_id: int, binding: Mapping[str, Any], end: str) -> ExchangeBindingRow:
    name, vhost = binding[end], binding["vhost"]
    kind = binding["destination_type"] if end == "destination" else "exchange"
    values = get_binding_values(binding)
    params = {**values, "arguments": json.dumps(values["arguments"]) if values["arguments"] else ""}
    return ExchangeBindingRow(
        name=name,
        url=build_queue_url(broker_id, vhost, name) if kind == "queue" else build_exchange_url(broker_id, vhost, name),
        kind=kind,
        key=binding["routing_key"],
        arguments=format_arguments(values["arguments"]),
        unbind_url=f"{reverse('pages:operation', args=[broker_id, 'binding.delete'])}?{urlencode(params)}",
    )


def _build_delayed_message_tiles(broker: Broker, exchange: Mapping[str, Any]) -> list[Tile]:
    count = exchange.get("messages_delayed")
    if not isinstance(count, int):
        unknown = Tile("Delayed messages", formats.UNKNOWN, detail="Not reported")
        return [unknown] if exchange.get("type") == DELAYED_TYPE else []
    complete = is_single_node(get_latest_snapshot(broker.pk))
    text = format_delayed_message_count(count, complete=complete)
    return [Tile("Delayed messages", text, detail="" if complete else ONE_NODE_ONLY)]


def _build_rate_tile(exchange: Mapping[str, Any], label: str, name: str, detail: str) -> Tile:
    rate = ((exchange.get("message_stats") or {}).get(f"{name}_details") or {}).get("rate")
    if rate is None:
        return Tile(label, formats.UNKNOWN, detail="Not reported")
    return Tile(label, formats.format_rate(rate), "/s", detail)


def _format_exchange_features(exchange: Mapping[str, Any]) -> str:
    features = ["durable" if exchange.get("durable") else "transient"]
    features += ["internal"] if exchange.get("internal") else []
    features += ["auto-delete"] if exchange.get("auto_delete") is True else []
    return ", ".join(features)


def build_super_stream_tiles(stream: SuperStream) -> tuple[Tile, ...]:
    slowest = stream.slowest_consumer
    age = formats.UNKNOWN
    if stream.time_lag is not None:
        age = f"{'≥ ' if stream.time_lag_at_least else ''}{formats.format_lag(stream.time_lag)}"
    behind = formats.UNKNOWN
    if slowest is not None:
        behind = f"{'≥ ' if slowest.at_least else ''}{formats.format_count(slowest.behind or 0)}"
    rate = formats.UNKNOWN if stream.publish_rate is None else formats.format_rate(stream.publish_rate)
    messages = formats.UNKNOWN if stream.messages is None else formats.format_count(stream.messages)
    return (
        Tile("Consumer lag", age, detail="Slowest partition"),
        Tile("Offset lag", behind, detail="Sum of all partitions" if stream.consumers else "No known consumers"),
        Tile("Publish rate", rate, "" if stream.publish_rate is None else "/s", "Sum of all partitions"),
        Tile("Messages", messages, detail=f"In {format_quantity(len(stream.partitions), 'partition')}"),
    )
