"""An exchange as its page shows it: what it is, and the bindings that begin and end there. Asked of the broker."""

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
from dashboard.queries.queue_page.definition import arguments_text, value_text
from dashboard.queries.queues.addresses import exchange_url, queue_url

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
    """What the broker told. `problem` is a sentence where it did not, `gone`: there is no such exchange."""

    type: str = ""
    facts: tuple[tuple[str, str], ...] = ()
    leads_to: tuple[BindingLine, ...] = ()
    leads_more: int = 0
    fed_by: tuple[BindingLine, ...] = ()
    fed_more: int = 0
    problem: str = ""
    gone: bool = False


def ask(broker: Broker, vhost: str, name: str, *, sees_all_vhosts: bool) -> ExchangePage:
    """Ask the broker about an exchange."""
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
        return ExchangePage(
            problem=error.sentence if sees_all_vhosts else f"{broker.name} does not report it at the moment."
        )
    # Each queue is bound to the default exchange by its name.
    source = [binding for binding in source if binding["source"]]
    return ExchangePage(
        type=exchange.get("type", ""),
        facts=(*_facts(exchange), *_delayed(broker, exchange)),
        leads_to=tuple(_line(broker.pk, binding, "destination") for binding in source[:_SHOWN]),
        leads_more=max(0, len(source) - _SHOWN),
        fed_by=tuple(_line(broker.pk, binding, "source") for binding in destination[:_SHOWN]),
        fed_more=max(0, len(destination) - _SHOWN),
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


def _delayed(broker: Broker, exchange: Mapping[str, Any]) -> list[tuple[str, str]]:
    count = exchange.get("messages_delayed")
    if not isinstance(count, int):
        return [("Delayed messages", "unknown")] if exchange.get("type") == DELAYED_TYPE else []
    complete = is_single_node(present(broker.pk))
    text = format_delayed(count, complete=complete)
    return [("Delayed messages", text if complete else f"{text}. {ONE_NODE_ONLY}")]


def _facts(exchange: Mapping[str, Any]) -> list[tuple[str, str]]:
    stats = exchange.get("message_stats") or {}
    rates = {
        label: (stats.get(f"{name}_details") or {}).get("rate")
        for label, name in (("Published in", "publish_in"), ("Published out", "publish_out"))
    }
    features = [name for name in ("durable", "internal") if exchange.get(name)]
    features += ["auto-delete"] if exchange.get("auto_delete") is True else []
    arguments = exchange.get("arguments") or {}
    return [
        ("Type", str(exchange.get("type", ""))),
        ("Features", ", ".join(features) or "none"),
        ("Policy", exchange.get("policy") or "none"),
        *((str(name), value_text(value)) for name, value in sorted(arguments.items())),
        *((label, f"{formats.rate(rate)}/s") for label, rate in rates.items() if rate is not None),
    ]
