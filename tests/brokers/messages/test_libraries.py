"""Causes and failure times of messages that client libraries move to an error queue themselves."""

import base64
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.failure_details import extract_failure_details
from brokers.messages.content.failure_time import read_failure_time
from brokers.rabbitmq.amqp.properties import NONE, Properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import message_from_json
from tests.brokers.messages.strategies import seeded
from tests.support.cases import all_cases
from tests.support.messages.groups import compute_group

NOON = 1_714_564_800  # 2024-05-01 12:00 UTC
STAMPS = "Symfony\\Component\\Messenger\\Stamp\\"


def php_string(text: str) -> str:
    return f's:{len(text.encode())}:"{text}";'


def php_object(name: str, *, private: bool = True, **fields: str) -> str:
    members = "".join(php_string(f"\0{name}\0{key}" if private else key) + value for key, value in fields.items())
    return f'O:{len(name)}:"{name}":{len(fields)}:{{{members}}}'


def envelope(*errors: str) -> bytes:
    """Return a failed message as Symfony's PhpSerializer writes it: `addslashes(serialize($envelope))`."""
    trace = php_object("FlattenException", traceAsString=php_string("#0 /app/src/Mailer.php(12): send()\n#1 {main}"))
    time = {"date": php_string("2024-05-01 14:00:00.000000"), "timezone_type": "i:3;"}
    stamps = [
        *(
            php_object(
                f"{STAMPS}ErrorDetailsStamp",
                exceptionClass=php_string("App\\MailError"),
                exceptionMessage=php_string(error),
                flattenException=trace,
            )
            for error in errors
        ),
        php_object(
            f"{STAMPS}RedeliveryStamp",
            redeliveredAt=php_object("DateTimeImmutable", private=False, **time, timezone=php_string("Europe/Berlin")),
        ),
        php_object(f"{STAMPS}SentToFailureTransportStamp", originalReceiverName=php_string("async")),
    ]
    members = "".join(f"i:{index};{stamp}" for index, stamp in enumerate(stamps))
    text = php_object(
        "Symfony\\Component\\Messenger\\Envelope",
        stamps=f"a:{len(stamps)}:{{{members}}}",
        message=php_object("App\\Message\\Order", private=False, id="i:7;"),
    )
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\0", "\\0").encode()


@all_cases("encoded", [bytes, base64.b64encode])
def test_last_failure_is_read_from_a_symfony_message(encoded: Any) -> None:
    body = encoded(envelope("Earlier error", 'SMTP für "a"; is down'))
    found = compute_group(NONE, body)
    assert (found.title, found.source_queue) == ("MailError: SMTP für …; is down", "")
    assert found.message_type == "App\\Message\\Order"
    assert extract_failure_details(NONE, body) == (
        "App\\MailError",
        'SMTP für "a"; is down',
        "#0 /app/src/Mailer.php(12): send()\n#1 {main}",
    )
    assert read_failure_time(NONE, body) == NOON


@all_cases(
    "headers, fields",
    [
        ({"x-exception-message": "Spring", "timestamp": NOON * 1000}, {}),
        ({"x-exception-message": "Spring"}, {"timestamp": NOON}),
        ({"rbs2-senttime": "2024-05-01T14:00:00.1234567+02:00"}, {}),
        ({"NServiceBus.TimeOfFailure": "2024-05-01 12:00:00:000123 Z"}, {"timestamp": 5}),
        ({"MT-Fault-Timestamp": "2024-05-01T12:00:00.5Z"}, {}),
        ({f"X-Message-Stamp-{STAMPS}RedeliveryStamp": '[{"redeliveredAt":"2024-05-01T12:00:00+00:00"}]'}, {}),
        ({"x-failed-at": NOON, "x-death": [{"queue": "retry", "reason": "expired", "time": NOON - 60}]}, {}),
        ({"MT-Fault-Timestamp": "2024-13-45T12:00:00Z"}, {"timestamp": NOON}),
    ],
)
def test_failure_time_is_read_from_the_client_librarys_data(headers: dict[str, Any], fields: dict[str, Any]) -> None:
    assert read_failure_time(message_from_json({"headers": headers, "properties": fields}).properties) == NOON


def test_cause_is_read_from_a_decoded_body() -> None:
    found = compute_group(
        encode_properties(Properties(content_type=b"application/msgpack")),
        msgspec.msgpack.encode({"error": {"type": "Timeout", "message": "No answer in 5 s"}, "blob": b"\xff"}),
    )
    assert found.title == "Timeout: No answer in … s"


@seeded
@given(st.just(NONE) | st.binary(max_size=20), st.integers(0, 1500), st.binary(max_size=12))
def test_damaged_messages_never_raise(data: bytes, place: int, damage: bytes) -> None:
    body = envelope("down")
    body = body[:place] + damage + body[place + 5 :]
    assert len(compute_group(data, body).key) == 32
    assert all(isinstance(part, str) for part in extract_failure_details(data, body))
    assert (read_failure_time(data, body) or 1) > 0
