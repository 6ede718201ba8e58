"""Sneakers (Ruby). Its `Maxretry` handler publishes a failed message to `QUEUE-error` without its properties.

A JSON report holds the error and the properties. The report is either the `retry_info` header or, in older releases,
the body, with the original body and properties in base64. Retries are counted in `x-death`.
"""

import base64
from typing import Any, Final

from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.dead_letters.deaths import FIRST_EXCHANGE, FIRST_KEY, Origin
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    build_queue_origin,
    get_object,
    get_text,
    parse_json,
)
from brokers.rabbitmq.libraries.json_properties import build_properties
from brokers.rabbitmq.libraries.times import parse_time
from brokers.rabbitmq.own_queues import is_private_key, is_replay_exchange

_HEADER: Final = b"retry_info"


def _read_report(message: Message) -> dict[str, Any]:
    if _HEADER not in message.headers:
        return message.document if message.document.keys() >= {"num_attempts", "failed_at", "payload"} else {}
    report = parse_json(message.get_bytes(_HEADER))
    # After several failures, the newest report comes first.
    newest = get_object(report[0] if isinstance(report, list) and report else report)
    return newest if newest.keys() >= {"num_attempts", "failed_at"} or "error_class" in newest else {}


def _read_saved_properties(report: dict[str, Any]) -> dict[str, Any]:
    try:
        return get_object(report, "properties") or get_object(
            parse_json(base64.b64decode(get_text(report, "properties")))
        )
    except ValueError:
        return {}


def _read_failure(message: Message) -> Failure | None:
    report = _read_report(message)
    if not report:
        return None
    frames = report.get("backtrace")
    trace = "\n".join(map(str, frames)) if isinstance(frames, list) else get_text(report, "backtrace")
    evidence = "retry_info" if _HEADER in message.headers else "body: error_class, error_message"
    text = get_text(report, "error_message") or get_text(report, "error")
    return Failure(get_text(report, "error_class"), text, trace, (evidence,))


def _read_failure_time(message: Message) -> int | None:
    return parse_time(get_text(_read_report(message), "failed_at"))


def _read_saved_headers(message: Message) -> dict[str, Any]:
    return get_object(_read_saved_properties(_read_report(message)), "headers")


def _find_rejection(headers: dict[str, Any]) -> dict[str, Any]:
    deaths = headers.get("x-death")
    listed = map(get_object, deaths) if isinstance(deaths, list) else ()
    return next((death for death in listed if get_text(death, "reason") == "rejected"), {})


def _read_origin(message: Message) -> Origin | None:
    headers = _read_saved_headers(message)
    death = _find_rejection(headers)
    exchange = get_text(death, "exchange")
    if is_replay_exchange(exchange):
        exchange = get_text(headers, FIRST_EXCHANGE.decode())
    keys = death.get("routing-keys")
    key = keys[0] if isinstance(keys, list) and keys else None
    if isinstance(key, str) and is_private_key(key):
        key = get_text(headers, FIRST_KEY.decode())
    origin = build_queue_origin(get_text(death, "queue"))
    if not (origin and exchange and isinstance(key, str)):
        return origin
    address = exchange.encode(errors="replace"), key.encode(errors="replace")
    if max(map(len, address)) > 255:
        return origin
    # The exchange's other subscribers have their copies, so only the queue leads back.
    return Origin(address[0], (address[1],), origin.queue, "", has_exchange=False)


def _read_expiration(message: Message) -> str:
    return get_text(_find_rejection(_read_saved_headers(message)), "original-expiration")


def _unwrap(message: Message) -> Payload | None:
    report = _read_report(message)
    if not report:
        return None
    body = message.body
    if _HEADER not in message.headers:
        if not isinstance(report["payload"], str):
            raise ValueError("The payload is not in base64.")
        body = base64.b64decode(report["payload"].replace("\n", ""), validate=True)
    saved = _read_saved_properties(report)
    if "timestamp" in saved:
        saved = saved | {"timestamp": parse_time(str(saved["timestamp"]))}
    properties = build_properties(saved) if saved else message.properties
    return Payload(edit_properties(properties, drop_headers=(_HEADER,)), body)


LIBRARY: Final = Library(
    "Sneakers",
    marker_headers=(_HEADER,),
    first_fields=("error",),
    read_failure=_read_failure,
    read_failure_time=_read_failure_time,
    read_origin=_read_origin,
    read_expiration=_read_expiration,
    restore=_unwrap,
    error_queue_suffixes=("-error",),
    retry_queues="{queue}-retry",
    drops_headers=True,
)
