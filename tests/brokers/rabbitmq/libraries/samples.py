"""Failed messages of the libraries that don't run in tests/apps, built as their source code builds them.

Each consumer of `shop.shipping` received `BODY` with the headers `RECEIVED`, from the exchange `orders`.
"""

import base64
import json
from typing import Any, NamedTuple

from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json

BODY = '{"id": 7, "price": 1.10, "name": "Zoë"}'
RECEIVED = {"tenant": "eu"}
PROPERTIES = {"type": "Shop.Order, Shop", "correlation_id": "c1", "delivery_mode": 2}
TIME = "2024-05-01T12:00:00Z"
DOTNET = "System.TimeoutException: Too slow\r\n   at Shop.Ship()"


class Sample(NamedTuple):
    queue: str
    headers: dict[str, Any]
    body: str = BODY
    properties: dict[str, Any] = PROPERTIES
    title: str = "TimeoutException: Too slow"

    @property
    def message(self) -> RawMessage:
        return message_from_json({"headers": self.headers, "properties": self.properties, "body": self.body})


def build_deaths(*deaths: tuple[str, str]) -> dict[str, Any]:
    """Return RabbitMQ's headers for these (queue, reason) pairs, which are oldest first."""
    entries = [
        {"queue": queue, "reason": reason, "count": 1, "exchange": "orders", "routing-keys": ["order.created"]}
        for queue, reason in reversed(deaths)
    ]
    return {"x-death": entries, "x-first-death-queue": deaths[0][0], "x-first-death-reason": deaths[0][1]}


def wrap_as_easynetq(headers: dict[str, Any], body: str = BODY) -> Sample:
    saved = {
        "Type": "Shop.Order, Shop",
        "CorrelationId": "c1",
        "DeliveryMode": 2,
        "Headers": headers,
        "Priority": 0,
        "PriorityPresent": False,
        "ReplyTo": None,
    }
    error = {"RoutingKey": "order.created", "Exchange": "orders", "Queue": "shop.shipping", "Exception": DOTNET}
    error |= {"Message": body, "DateTime": TIME, "BasicProperties": saved}
    return Sample(
        "EasyNetQ_Default_Error_Queue", {}, json.dumps(error), {"type": "EasyNetQ.SystemMessages.Error, EasyNetQ"}
    )


def encode_as_ruby(text: str) -> str:
    return base64.encodebytes(text.encode()).decode()


_REPORT = {
    "error": "Too slow",
    "num_attempts": 6,
    "failed_at": TIME,
    "error_class": "TimeoutException",
    "error_message": "Too slow",
}
_SAVED = PROPERTIES | {
    "headers": RECEIVED | build_deaths(("shop.shipping", "rejected"), ("shop.shipping-retry", "expired"))
}
SAMPLES = {
    "Spring": Sample(
        "shop.shipping.dlq",
        {
            **RECEIVED,
            "x-original-exchange": "orders",
            "x-original-routingKey": "order.created",
            "x-exception-message": "Too slow",
            "x-exception-stacktrace": "a.Wrapper\n\tat a.B.c(B.java:1)\nCaused by: a.TimeoutException: Too slow",
        },
    ),
    "MassTransit": Sample(
        "shop.shipping_error",
        {
            **RECEIVED,
            "MT-Reason": "fault",
            "MT-Fault-ExceptionType": "System.TimeoutException",
            "MT-Fault-Message": "Too slow",
            "MT-Fault-InputAddress": "rabbitmq://host/prod/shop.shipping",
            "MT-Fault-RetryCount": 5,
            "MT-Redelivery-Count": 3,
            "MT-Host-MachineName": "pod",
        },
    ),
    "MassTransit, skipped": Sample(
        "shop.shipping_skipped", {**RECEIVED, "MT-Reason": "dead-letter"}, title="No consumer for this message type"
    ),
    "NServiceBus, after delayed retries": Sample(
        "error",
        {
            **RECEIVED,
            **build_deaths(("nsb.v2.delay-level-03", "expired")),
            "NServiceBus.FailedQ": "shop.shipping",
            "NServiceBus.Retries": "3",
            "NServiceBus.ExceptionInfo.ExceptionType": "System.TimeoutException",
            "NServiceBus.ExceptionInfo.Message": "Too slow",
        },
    ),
    "Rebus": Sample(
        "error",
        {**RECEIVED, "rbs2-source-queue": "shop.shipping", "rbs2-error-details": DOTNET, "rbs2-delivery-count": "5"},
    ),
    "Wolverine": Sample(
        "wolverine-dead-letter-queue",
        {
            **RECEIVED,
            "exception-type": "System.TimeoutException",
            "exception-message": "Too slow",
            "exception-stack": "",
            "failed-at": "1714564800000",
            "attempts": "3",
            "original-destination": "rabbitmq://queue/shop.shipping?consumer=1",
        },
    ),
    "EasyNetQ, Newtonsoft": wrap_as_easynetq({"tenant": {"$type": "System.Byte[], mscorlib", "$value": "ZXU="}}),
    "EasyNetQ, System.Text.Json": wrap_as_easynetq({"tenant": {"Type": 14, "Value": "ZXU="}}),
    "EasyNetQ, base64": wrap_as_easynetq(RECEIVED, base64.b64encode(BODY.encode()).decode()),
    "Sneakers": Sample("errors", {"retry_info": json.dumps(_REPORT | {"properties": _SAVED})}, properties={}),
    "Sneakers, wrapped": Sample(
        "errors",
        {},
        json.dumps(_REPORT | {"payload": encode_as_ruby(BODY), "properties": encode_as_ruby(json.dumps(_SAVED))}),
        {},
    ),
    "Watermill": Sample(
        "poison",
        {**RECEIVED, "reason_poisoned": "too slow", "topic_poisoned": "shop.shipping", "handler_poisoned": "ship"},
        title="too slow",
    ),
    "Moleculer": Sample(
        "FAILED_MESSAGES",
        {
            **RECEIVED,
            "x-original-channel": "shipping",
            "x-original-group": "shop",
            "x-error-name": "TimeoutException",
            "x-error-message": "Too slow",
        },
    ),
}
