"""An exchange's settings, rates and bindings, read from the broker on request."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from django.urls import reverse

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.lookups import binding_values
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.series.latest_snapshot import present
from dashboard import formats
from dashboard.queries.exchange.delayed import DELAYED_TYPE, ONE_NODE_ONLY, format_delayed, is_single_node
from dashboard.queries.queue_page.definition import arguments_text
from dashboard.queries.queues.addresses import exchange_url, queue_url
from dashboard.queries.tiles import Tile

_SHOWN = 300


@dataclass(frozen=True, slots=True)
class BindingLine:
    """A binding as seen from one of its ends: what is at the other. `unbind_url` leads to its deletion."""

    name: str
    url: str
    kind: str
    key: str
    arguments: tuple[tuple[str, str], ...]
    unbind_url: str


@dataclass(frozen=True, slots=True)
class ExchangePage:
    """An exchange and its bindings. `problem` says why it could not be read; `gone` means that it does not exist."""

    type: str = ""
    features: str = ""
    policy: str = ""
    arguments: tuple[tuple[str, str], ...] = ()
    tiles: tuple[Tile, ...] = ()
    outgoing: tuple[BindingLine, ...] = ()
    outgoing_count: int = 0
    incoming: tuple[BindingLine, ...] = ()
    incoming_count: int = 0
    problem: str = ""
    gone: bool = False


def read_exchange(broker: Broker, vhost: str, name: str, *, sees_all_vhosts: bool) -> ExchangePage:
    """Query the broker for one exchange, so that its page works before the next poll."""
    place = ("exchanges", vhost, name or "amq.default")
    try:
        calls = OperationCalls(http_clients(broker).management)
        exchange = calls.read(*place)
        if exchange is None:
            return ExchangePage(gone=True)
        source = calls.read(*place, "bindings", "source") or []
        destination = calls.read(*place, "bindings", "destination") or []
    except SealedError as error:
        return ExchangePage(problem=str(error))
    except BrokerError as error:
        return ExchangePage(problem=error.sentence if sees_all_vhosts else f"The request to {broker.name} failed.")
    # Each queue is bound to the default exchange by its name.
    source = [binding for binding in source if binding["source"]]
    return ExchangePage(
        type=exchange.get("type", ""),
        features=_features(exchange),
        policy=exchange.get("policy") or "",
        arguments=arguments_text(exchange.get("arguments") or {}),
        tiles=(
            _rate(exchange, "Publish rate", "publish_in", "Messages in"),
            _rate(exchange, "Routing rate", "publish_out", "Messages out"),
            *([Tile("Bindings", formats.count(len(source)), detail="To queues and exchanges")] if name else []),
            *_delayed(broker, exchange),
        ),
        outgoing=tuple(_line(broker.pk, binding, "destination") for binding in source[:_SHOWN]),
        outgoing_count=len(source),
        incoming=tuple(_line(broker.pk, binding, "source") for binding in destination[:_SHOWN]),
        incoming_count=len(destination),
    )


def _line(broker_id: int, binding: Mapping[str, Any], end: str) -> BindingLine:
    name, vhost = binding[end], binding["vhost"]
    kind = binding["destination_type"] if end == "destination" else "exchange"
    values = binding_values(binding)
    params = {**values, "arguments": json.dumps(values["arguments"]) if values["arguments"] else ""}
    return BindingLine(
        name=name,
        url=queue_url(broker_id, vhost, name) if kind == "queue" else exchange_url(broker_id, vhost, name),
        kind=kind,
        key=binding["routing_key"],
        arguments=arguments_text(values["arguments"]),
        unbind_url=f"{reverse('pages:operation', args=[broker_id, 'binding.delete'])}?{urlencode(params)}",
    )


def _delayed(broker: Broker, exchange: Mapping[str, Any]) -> list[Tile]:
    count = exchange.get("messages_delayed")
    if not isinstance(count, int):
        unknown = Tile("Delayed messages", formats.UNKNOWN, detail="Not reported")
        return [unknown] if exchange.get("type") == DELAYED_TYPE else []
    complete = is_single_node(present(broker.pk))
    return [
        Tile("Delayed messages", format_delayed(count, complete=complete), detail="" if complete else ONE_NODE_ONLY)
    ]


def _rate(exchange: Mapping[str, Any], label: str, name: str, detail: str) -> Tile:
    rate = ((exchange.get("message_stats") or {}).get(f"{name}_details") or {}).get("rate")
    return (
        Tile(label, formats.UNKNOWN, detail="Not reported")
        if rate is None
        else Tile(label, formats.rate(rate), "/s", detail)
    )


def _features(exchange: Mapping[str, Any]) -> str:
    features = ["durable" if exchange.get("durable") else "transient"]
    features += ["internal"] if exchange.get("internal") else []
    features += ["auto-delete"] if exchange.get("auto_delete") is True else []
    return ", ".join(features)
