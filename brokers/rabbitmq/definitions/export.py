"""Exports definitions, adding the details that some RabbitMQ versions omit from their own export."""

from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.rabbitmq.definitions.sections import SECTIONS, Record, is_own_object
from brokers.rabbitmq.definitions.settings import QUEUE_TYPE, normalize_queue_type
from brokers.rabbitmq.errors import ErrorKind, NotFoundError, quote_name
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management

# Exporting a large broker's definitions takes longer than any poll.
LIMITS: Final = Limits(connect=3.0, read=120.0, total=180.0, max_bytes=256 * 1024 * 1024)
_EXCHANGE_KEYS: Final = ("vhost", "name", "type", "durable", "auto_delete", "internal", "arguments")
_VHOST_COLUMNS: Final = "name,metadata,default_queue_type"


def export_definitions(client: Client, vhost: str | None) -> dict[str, Any]:
    """Return the definitions of a vhost, or of the whole broker if `vhost` is None. Raises BrokerError.

    The result is in RabbitMQ's format. Its lists are sorted, so that the same definitions give identical files.
    """
    scope = [] if vhost is None else [vhost]
    vhosts = _fetch_json(client, ["vhosts"], list[Record | list[Any]], columns=_VHOST_COLUMNS, disable_stats="true")
    # A vhost that is being deleted is listed without its name.
    live = {row["name"]: row for row in vhosts if "name" in row}
    if vhost is not None and vhost not in live:
        raise NotFoundError(
            ErrorKind.NOT_FOUND, f"There is no vhost {quote_name(vhost)}.", "Create it first.", status=404
        )
    document: dict[str, Any] = _fetch_json(client, ["definitions", *scope], Record)
    exchanges = _fetch_json(
        client, ["exchanges", *scope], list[Record], columns=",".join(_EXCHANGE_KEYS), disable_stats="true"
    )
    _add_internal_exchanges(document, exchanges, vhost)
    _add_vhost_settings(document, live, vhost)
    _add_explicit_queue_types(document, live, vhost)
    _remove_exclusive_queue_bindings(document)
    for name in document.keys() & SECTIONS.keys():
        records = [record for record in document[name] if not is_own_object(SECTIONS[name], record)]
        if vhost is not None:
            records = [{key: value for key, value in record.items() if key != "vhost"} for record in records]
        document[name] = sorted(records, key=partial(_get_sort_key, SECTIONS[name].keys))
    return document


def _get_sort_key(keys: tuple[str, ...], record: Record) -> list[str]:
    return [str(record.get(key)) for key in keys]


def fetch_default_queue_type(client: Client) -> str:
    """Fetch the broker-wide default queue type. Raises BrokerError."""
    overview = _fetch_json(
        client, ["overview"], Record, columns="default_queue_type,rabbitmq_version", disable_stats="true"
    )
    return normalize_queue_type(overview.get("default_queue_type")) or "classic"


def _fetch_json(client: Client, segments: list[str], shape: Any, **query: str) -> Any:
    api = Management(client.endpoint, client=client)
    answer = api.get(segments, query, LIMITS)
    if answer.status != HTTPStatus.OK:
        api.raise_if_proxy_mishandles_slashes(answer)
        raise response_errors.build_status_error(answer, client.endpoint, missing_tag="administrator")
    with response_errors.translate_decode_errors(answer, client.endpoint):
        value = msgspec.json.decode(answer.body, type=shape)
        if segments[0] == "definitions":
            msgspec.convert(
                [value.get("queues"), *(value[name] for name in SECTIONS if name in value)], list[list[Record]]
            )
        return value


def _add_internal_exchanges(document: dict[str, Any], exchanges: list[Record], vhost: str | None) -> None:
    """RabbitMQ has left internal exchanges out of its own export since 4.2.9 and 4.3.3."""
    exported = document.setdefault("exchanges", [])
    present = {(row.get("vhost", vhost), row.get("name")) for row in exported}
    vhosts = {row.get("name") for row in document.get("vhosts", ())} | {vhost}
    exported += [
        {key: row[key] for key in _EXCHANGE_KEYS if key in row}
        for row in exchanges
        if row.get("internal") is True
        and not str(row.get("name")).startswith("amq.")
        and (row.get("vhost"), row.get("name")) not in present
        and row.get("vhost") in vhosts
    ]


def _add_vhost_settings(document: dict[str, Any], live: Mapping[str, Record], vhost: str | None) -> None:
    """Before 3.13, RabbitMQ's own export omits a vhost's metadata."""
    for record in document.get("vhosts", ()) if vhost is None else [document]:
        row = live.get(vhost or record.get("name", ""), {})
        if not record.get("metadata") and isinstance(row.get("metadata"), dict):
            record["metadata"] = {key: value for key, value in row["metadata"].items() if value != "undefined"}


def _add_explicit_queue_types(document: dict[str, Any], live: Mapping[str, Record], vhost: str | None) -> None:
    """Without `x-queue-type`, an import would give each queue its vhost's default type, which may be wrong."""
    for queue in document.get("queues", ()):
        arguments = queue.get("arguments") or {}
        actual = normalize_queue_type(queue.get("type")) or "classic"
        default = normalize_queue_type(live.get(queue.get("vhost", vhost), {}).get("default_queue_type")) or "classic"
        if normalize_queue_type(arguments.get(QUEUE_TYPE)) is None and actual != default:
            queue["arguments"] = {**arguments, QUEUE_TYPE: actual}


def _remove_exclusive_queue_bindings(document: dict[str, Any]) -> None:
    """RabbitMQ doesn't export exclusive queues, so importing their bindings would fail."""
    queues = {(row.get("vhost"), row.get("name")) for row in document.get("queues", ())}
    document["bindings"] = [
        row
        for row in document.get("bindings", ())
        if row.get("destination_type") != "queue" or (row.get("vhost"), row.get("destination")) in queues
    ]
