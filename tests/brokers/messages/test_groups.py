"""Tests for grouping failed messages by the headers of each client library."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.grouping import Group, normalize_exception_text
from brokers.rabbitmq.amqp.properties import encode_properties
from brokers.rabbitmq.amqp.raw_message import message_from_json
from tests.brokers.messages.strategies import properties, seeded
from tests.support.cases import all_cases
from tests.support.messages.groups import compute_group

DIED = {"x-first-death-queue": "orders", "x-first-death-reason": "rejected"}
SPRING = """org.springframework.amqp.rabbit.support.ListenerExecutionFailedException: Listener threw exception
\tat org.springframework.amqp.rabbit.listener.adapter.Adapter.invoke(Adapter.java:286)
Caused by: java.lang.IllegalStateException: Order 8841 has no customer
\tat com.shop.OrderListener.on(OrderListener.java:42)
\t... 12 more
"""
PYTHON = """Traceback (most recent call last):
  File "/app/pay.py", line 3, in charge
    raise ProviderTimeout("no answer in 10 s")
app.pay.ProviderTimeout: no answer in 10 s
"""
DOTNET = "System.AggregateException: Errors (no 7)\r\n ---> System.TimeoutException: Took 30 s\r\n   at Shop.Pay()"
STAMP = "X-Message-Stamp-Symfony\\Component\\Messenger\\Stamp\\ErrorDetailsStamp"

# Headers, body; exception, title, source queue and message type of the group.
LIBRARIES: dict[str, tuple[dict[str, Any], Any, tuple[str, str, str, str]]] = {
    "Spring": (
        {
            **DIED,
            "x-exception-message": "Order 8841 has no customer",
            "x-exception-stacktrace": SPRING,
            "__TypeId__": "a.Order",
        },
        None,
        ("java.lang.IllegalStateException", "IllegalStateException: Order … has no customer", "orders", "a.Order"),
    ),
    "MassTransit": (
        {
            "MT-Fault-ExceptionType": "System.TimeoutException",
            "MT-Fault-Message": "Took 00:00:30",
            "MT-Fault-MessageType": "Shop.Placed",
            "MT-Fault-InputAddress": "rabbitmq://host/prod/orders?durable=true",
        },
        None,
        ("System.TimeoutException", "TimeoutException: Took …", "orders", "Shop.Placed"),
    ),
    "NServiceBus": (
        {
            "NServiceBus.ExceptionInfo.ExceptionType": "System.Exception",
            "NServiceBus.ExceptionInfo.Message": "Can't load 'Jo'",
            "NServiceBus.FailedQ": "Sales@HOST",
            "NServiceBus.EnclosedMessageTypes": "Shop.Place, Shop, Version=1.0.0.0;Shop.ICommand, Shop",
        },
        None,
        ("System.Exception", "Exception: Can't load …", "Sales", "Shop.Place"),
    ),
    "Celery": (
        {**DIED, "task": "shop.tasks.charge", "traceback": PYTHON},
        [[], {}, {}],
        ("app.pay.ProviderTimeout", "ProviderTimeout: no answer in … s", "orders", "shop.tasks.charge"),
    ),
    "EasyNetQ": (
        {},
        {"Queue": "orders", "Exception": DOTNET, "Message": "{}", "BasicProperties": {"Type": "Shop.Order, Shop"}},
        ("System.TimeoutException", "TimeoutException: Took … s", "orders", "Shop.Order"),
    ),
    "Rebus": (
        {
            "rbs2-error-details": "5 unhandled exceptions: 10:00: System.Exception: Boom\n  at X",
            "rbs2-source-queue": "bills",
        },
        None,
        ("System.Exception", "Exception: Boom", "bills", ""),
    ),
    "Dramatiq": (
        DIED,
        {"actor_name": "charge", "options": {"traceback": PYTHON}},
        ("app.pay.ProviderTimeout", "ProviderTimeout: no answer in … s", "orders", "charge"),
    ),
    "Symfony": (
        {
            **DIED,
            "type": "App\\Pay",
            STAMP: json.dumps([{"exceptionClass": "App\\Declined", "exceptionMessage": "No"}]),
        },
        None,
        ("App\\Declined", "Declined: No", "orders", "App\\Pay"),
    ),
    "Sneakers": (
        {**DIED, "retry_info": json.dumps({"error": "reject", "error_class": "RuntimeError", "error_message": "boom"})},
        None,
        ("RuntimeError", "RuntimeError: boom", "orders", ""),
    ),
    "plain headers": (
        {**DIED, "x-exception-type": "ProviderTimeout", "x-error": "no answer"},
        None,
        ("ProviderTimeout", "ProviderTimeout: no answer", "orders", ""),
    ),
    "one plain header": (
        {**DIED, "error": "ValueError: bad literal"},
        None,
        ("ValueError", "ValueError: bad literal", "orders", ""),
    ),
    "an error in the body": (
        DIED,
        {"error": {"type": "Timeout", "message": "no answer"}},
        ("Timeout", "Timeout: no answer", "orders", ""),
    ),
}


def group_of(headers: dict[str, Any], body: object = None, **more: Any) -> Group:
    text = body if isinstance(body, str) else json.dumps(body) if body is not None else ""
    message = message_from_json({"headers": headers, "properties": more, "body": text})
    return compute_group(message.properties, message.body)


@all_cases(("headers", "body", "wanted"), LIBRARIES.values(), ids=LIBRARIES)
def test_reads_failure_cause_from_each_library(headers: dict[str, Any], body: object, wanted: tuple[str, ...]) -> None:
    found = group_of(headers, body)
    assert (found.exception, found.title, found.source_queue, found.message_type) == wanted
    assert found.evidence


@all_cases(
    ("one", "other"),
    [
        ("Order 8841-EU failed", "Order 12 failed"),
        ("No row 3f2b1c11-2222-3333-4444-555566667777", "No row aaaaaaaa-2222-3333-4444-000000000000"),
        ("Late since 2024-05-01T10:00:00Z", "Late since 2025-11-23 02:31"),
        ("Unknown customer 'Jo'", "Unknown customer 'Al Smith'"),
        ('Missing "a b"', 'Missing "c"'),
        ("Can't read /srv/app/a.txt", "Can't read /tmp/b"),
        ("Can't read C:\\data\\a.txt", "Can't read D:\\b\\c"),
        ("Refused by 10.0.0.1:5432", "Refused by 10.0.0.22:5433"),
        ("Bad address jo@example.org", "Bad address al@example.com"),
        ("No answer from https://a.example/x", "No answer from http://b.example/y/z"),
        ("Pointer 0xdeadbeef, 3, 4", "Pointer 0x12, 5"),
    ],
)
def test_errors_that_differ_only_in_values_share_a_group(one: str, other: str) -> None:
    assert normalize_exception_text(one) == normalize_exception_text(other)
    assert group_of({**DIED, "x-error": one}).key == group_of({**DIED, "x-error": other}).key


def test_apostrophe_is_not_treated_as_a_quote() -> None:
    assert normalize_exception_text("can't open, won't close") == "can't open, won't close"


def test_different_failures_get_different_groups() -> None:
    base = {**DIED, "x-exception-type": "A", "message-type": "Order"}
    others = [
        base | {"x-first-death-queue": "bills"},
        base | {"x-first-death-reason": "expired"},
        base | {"x-exception-type": "B"},
        base | {"message-type": "Bill"},
    ]
    assert len({group_of(one).key for one in [base, *others]}) == 5


def test_group_keys_are_stable() -> None:
    # Keys are stored. If this fails, notes and history would be cut off from their groups.
    assert group_of({**DIED, "x-exception-type": "A", "x-error": "b 1"}).key == "574129a7b81b3c34133add8b9bdc6930"


def test_message_type_is_read_from_the_type_property() -> None:
    assert group_of(DIED, type="Shop.Order, Shop").message_type == "Shop.Order"


def test_message_without_cause_is_grouped_by_death_reason() -> None:
    found = group_of(DIED, {"order": 1})
    assert found.title == "Rejected by a consumer"
    assert found.detail == "orders · rejected by a consumer"


def test_invalid_json_is_reported_as_the_cause() -> None:
    message = message_from_json({"headers": DIED, "properties": {"content_type": "application/json"}})
    assert (
        compute_group(message.properties, b"\x1f\x8b\x08").title
        == "Not JSON: the body is gzip data without a content_encoding"
    )
    assert compute_group(message.properties, b"{}").exception == ""


@seeded
@given(
    properties.map(encode_properties) | st.binary(max_size=40),
    st.binary(max_size=60) | st.just(b'{"error": {"type": {}}}'),
)
def test_grouping_arbitrary_messages_never_raises(data: bytes, body: bytes) -> None:
    assert len(compute_group(data, body).key) == 32


def test_errors_that_differ_only_in_numbers_form_one_group() -> None:
    messages = [
        message_from_json(
            {"headers": {**DIED, "x-error": f"order {number} failed after {number} ms"}, "body": "x" * 512}
        )
        for number in range(0, 10_000, 7)
    ]
    assert len({compute_group(one.properties, one.body).key for one in messages}) == 1
