"""Tests for reading a message's dead-letter history and origin from valid and malformed headers."""

from hypothesis import given

from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.raw_message import message_from_json
from brokers.rabbitmq.dead_letters.deaths import Death, find_message_origin, get_delivery_count, parse_deaths
from brokers.rabbitmq.libraries import find_origin, read_message
from tests.brokers.messages.strategies import fields, seeded
from tests.support.cases import all_cases


def text(value: str) -> Field:
    return Field("S", value.encode())


def entry(queue: str, reason: str, time: int, exchange: str = "", *keys: str, count: int = 1) -> Field:
    """Return an `x-death` entry as RabbitMQ writes it."""
    return Field(
        "F",
        (
            (b"count", Field("l", count)),
            (b"reason", text(reason)),
            (b"queue", text(queue)),
            (b"time", Field("T", time)),
            (b"exchange", text(exchange)),
            (b"routing-keys", Field("A", tuple(text(key) for key in keys))),
        ),
    )


def headers(*entries: Field, first: tuple[str, str] | None = None) -> Table:
    found: Table = ((b"x-death", Field("A", entries)),)
    if first:
        found += ((b"x-first-death-queue", text(first[0])), (b"x-first-death-reason", text(first[1])))
    return found


def test_x_death_entries_are_sorted_chronologically() -> None:
    # c0 → c1 → c2 → c3 as 3.10 writes it.
    table = headers(
        entry("c3", "expired", 14), entry("c1", "expired", 12), entry("c0", "rejected", 11), entry("c2", "expired", 13)
    )
    assert [one.queue for one in parse_deaths(table)] == ["c0", "c1", "c2", "c3"]


def test_x_death_entries_with_equal_timestamps_are_ordered_correctly() -> None:
    newest_first = headers(entry("c", "expired", 5), entry("b", "expired", 5), entry("a", "rejected", 5))
    assert [one.queue for one in parse_deaths(newest_first)] == ["a", "b", "c"]
    mixed = headers(
        entry("c", "expired", 5), entry("a", "rejected", 5), entry("b", "expired", 5), first=("a", "rejected")
    )
    assert parse_deaths(mixed)[0].queue == "a"


def test_all_fields_of_the_x_death_header_are_parsed() -> None:
    one = entry("orders", "expired", 9, "shop", "created", "copy", count=3)
    one = Field("F", ((b"original-expiration", text("60000")), *one.value))
    wanted = Death("orders", "expired", 3, 9, b"shop", (b"created", b"copy"), "60000")
    assert parse_deaths(headers(one)) == (wanted,)


def test_origin_is_read_from_the_x_first_death_headers() -> None:
    # In a cycle, a repeated entry moves to the front, so the first death isn't the last array item.
    table = headers(
        entry("work", "rejected", 20, "shop", "created", count=2),
        entry("wait", "expired", 20, "", "wait"),
        first=("work", "rejected"),
    )
    origin = find_message_origin(table)
    assert origin is not None
    assert (origin.exchange, origin.routing_key, origin.queue, origin.certain) == (b"shop", b"created", "work", True)


def test_original_queue_falls_back_to_the_oldest_x_death_entry() -> None:
    origin = find_message_origin(
        headers(entry("wait", "expired", 30, "", "wait"), entry("work", "rejected", 20, "shop", "created"))
    )
    assert origin is not None
    assert (origin.queue, origin.certain) == ("work", False)


@all_cases(
    ("told", "exchange", "key"),
    [
        ({"x-original-exchange": "shop", "x-original-routingKey": "created"}, b"shop", b"created"),
        ({"NServiceBus.FailedQ": "Sales"}, b"", b"Sales"),
        ({"rbs2-source-queue": "bills"}, b"", b"bills"),
        ({"MT-Fault-InputAddress": "rabbitmq://host/prod/new%20orders?durable=true"}, b"", b"new orders"),
    ],
)
def test_origin_is_read_from_client_library_headers(told: dict[str, str], exchange: bytes, key: bytes) -> None:
    origin = find_origin(read_message(message_from_json({"headers": told}).properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key) == (exchange, key)


MALFORMED = [
    Field("S", b"text"),
    Field("A", (Field("S", b"x"),)),
    Field("A", (Field("F", ()),)),
    Field("A", (Field("F", ((b"queue", Field("I", 3)),)),)),
    Field("A", (Field("F", ((b"queue", text("a")), (b"count", text("many")), (b"routing-keys", text("b")))),)),
]


@all_cases("value", MALFORMED)
def test_malformed_headers_have_no_origin(value: Field) -> None:
    assert find_message_origin(((b"x-death", value),)) is None


@seeded
@given(fields, fields, fields)
def test_arbitrary_header_values_never_raise(death: Field, queue: Field, count: Field) -> None:
    table = ((b"x-death", death), (b"x-first-death-queue", queue), (b"x-delivery-count", count))
    parse_deaths(table)
    find_message_origin(table)
    get_delivery_count(table)


def test_message_without_headers_has_no_history() -> None:
    assert (parse_deaths(None), find_message_origin(None), get_delivery_count(None)) == ((), None, None)


def test_the_delivery_count_is_read_as_number_or_text() -> None:
    assert get_delivery_count(((b"x-delivery-count", Field("l", 21)),)) == 21
    assert get_delivery_count(((b"x-delivery-count", Field("S", b"21")),)) == 21
    assert get_delivery_count(((b"x-delivery-count", Field("V", None)),)) is None
